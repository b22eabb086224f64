package main

import (
	"context"
	"fmt"
	"time"

	"github.com/pingcap/kvproto/pkg/kvrpcpb"
	"github.com/pingcap/kvproto/pkg/tikvpb"
	"github.com/tikv/client-go/v2/tikvrpc"
	"google.golang.org/grpc/codes"
	"google.golang.org/grpc/status"
)

const requestTimeout = time.Minute

// store serves one store's port.
type store struct {
	tikvpb.UnimplementedTikvServer
	*standIn
	address string
}

// request is a message with the region that it is for.
type request interface{ GetContext() *kvrpcpb.Context }

// call lets the in-memory store answer, with the faults that the test requested.
func call[Reply any](
	ctx context.Context, s *store, name string, kind tikvrpc.CmdType, message request,
) (reply *Reply, err error) {
	defer func() {
		// The in-memory store panics if a key is outside the region, which real stores report.
		if wrong := recover(); wrong != nil {
			reply, err = nil, status.Error(codes.Internal, fmt.Sprint(wrong))
		}
	}()
	fault := s.faults.take(name)
	if err := fault.before(); err != nil {
		return nil, err
	}
	// A request that was sent is executed, also if its client has gone.
	ctx = context.WithoutCancel(ctx)
	region := message.GetContext()
	if region == nil {
		return nil, status.Error(codes.InvalidArgument, "the request has no context")
	}
	sent := &tikvrpc.Request{Type: kind, Req: message, Context: *region}
	answer, err := s.client.SendRequest(ctx, s.address, sent, requestTimeout)
	if err != nil {
		return nil, status.Error(codes.Unavailable, err.Error())
	}
	if s.journal != nil {
		s.journal.note(message, answer.Resp)
	}
	if err := fault.after(); err != nil {
		return nil, err
	}
	reply, ok := answer.Resp.(*Reply)
	if !ok {
		return nil, status.Errorf(codes.Internal, "%s was answered with %T", name, answer.Resp)
	}
	return reply, nil
}

func (s *store) KvGet(ctx context.Context, r *kvrpcpb.GetRequest) (*kvrpcpb.GetResponse, error) {
	reply, err := call[kvrpcpb.GetResponse](ctx, s, "Get", tikvrpc.CmdGet, r)
	if reply != nil {
		reply.NotFound = reply.RegionError == nil && reply.Error == nil && reply.Value == nil
	}
	return reply, err
}

func (s *store) KvBatchGet(
	ctx context.Context, r *kvrpcpb.BatchGetRequest,
) (*kvrpcpb.BatchGetResponse, error) {
	if s.isVersion2.Load() {
		abort := fmt.Sprintf(
			"Error(InvalidKeyMode { cmd: batch_get, storage_api_version: V2, key: \"%X\" })", r.Keys[0])
		return &kvrpcpb.BatchGetResponse{Error: &kvrpcpb.KeyError{Abort: abort}}, nil
	}
	return call[kvrpcpb.BatchGetResponse](ctx, s, "BatchGet", tikvrpc.CmdBatchGet, r)
}

func (s *store) KvScan(ctx context.Context, r *kvrpcpb.ScanRequest) (*kvrpcpb.ScanResponse, error) {
	return call[kvrpcpb.ScanResponse](ctx, s, "Scan", tikvrpc.CmdScan, r)
}

func (s *store) KvPrewrite(
	ctx context.Context, r *kvrpcpb.PrewriteRequest,
) (*kvrpcpb.PrewriteResponse, error) {
	return call[kvrpcpb.PrewriteResponse](ctx, s, "Prewrite", tikvrpc.CmdPrewrite, r)
}

func (s *store) KvCommit(
	ctx context.Context, r *kvrpcpb.CommitRequest,
) (*kvrpcpb.CommitResponse, error) {
	return call[kvrpcpb.CommitResponse](ctx, s, "Commit", tikvrpc.CmdCommit, r)
}

func (s *store) KvCheckTxnStatus(
	ctx context.Context, r *kvrpcpb.CheckTxnStatusRequest,
) (*kvrpcpb.CheckTxnStatusResponse, error) {
	return call[kvrpcpb.CheckTxnStatusResponse](
		ctx, s, "CheckTxnStatus", tikvrpc.CmdCheckTxnStatus, r)
}

func (s *store) KvResolveLock(
	ctx context.Context, r *kvrpcpb.ResolveLockRequest,
) (*kvrpcpb.ResolveLockResponse, error) {
	return call[kvrpcpb.ResolveLockResponse](ctx, s, "ResolveLock", tikvrpc.CmdResolveLock, r)
}

func (s *store) KvBatchRollback(
	ctx context.Context, r *kvrpcpb.BatchRollbackRequest,
) (*kvrpcpb.BatchRollbackResponse, error) {
	return call[kvrpcpb.BatchRollbackResponse](
		ctx, s, "BatchRollback", tikvrpc.CmdBatchRollback, r)
}
