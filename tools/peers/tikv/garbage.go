package main

import (
	"bytes"
	"context"
	"math"
	"slices"

	"github.com/pingcap/kvproto/pkg/kvrpcpb"
	"github.com/pingcap/kvproto/pkg/pdpb"
	"github.com/tikv/client-go/v2/tikvrpc"
)

// collector is the service that a real placement driver knows as the garbage collector.
const collector = "gc_worker"

func failure(message string) *pdpb.ResponseHeader {
	return &pdpb.ResponseHeader{
		ClusterId: clusterID, Error: &pdpb.Error{Type: pdpb.ErrorType_UNKNOWN, Message: message},
	}
}

func (d *placementDriver) UpdateServiceGCSafePoint(
	ctx context.Context, r *pdpb.UpdateServiceGCSafePointRequest,
) (*pdpb.UpdateServiceGCSafePointResponse, error) {
	if err := d.admit("UpdateServiceGCSafePoint", r.Header); err != nil {
		return nil, err
	}
	if string(r.ServiceId) == collector && r.TTL != math.MaxInt64 {
		return &pdpb.UpdateServiceGCSafePointResponse{Header: failure("the TTL must be infinite")}, nil
	}
	oldest, err := d.driver.UpdateServiceGCSafePoint(ctx, string(r.ServiceId), r.TTL, r.SafePoint)
	return &pdpb.UpdateServiceGCSafePointResponse{Header: header(), MinSafePoint: oldest}, err
}

// UpdateGCSafePoint removes the old versions at once. Unlike a real cluster, it fails if the safe
// point passes a lock.
func (d *placementDriver) UpdateGCSafePoint(
	ctx context.Context, r *pdpb.UpdateGCSafePointRequest,
) (*pdpb.UpdateGCSafePointResponse, error) {
	if err := d.admit("UpdateGCSafePoint", r.Header); err != nil {
		return nil, err
	}
	if err := d.client.MvccStore.GC(nil, nil, r.SafePoint); err != nil {
		return &pdpb.UpdateGCSafePointResponse{Header: failure(err.Error())}, nil
	}
	current, err := d.driver.UpdateGCSafePoint(ctx, r.SafePoint)
	return &pdpb.UpdateGCSafePointResponse{Header: header(), NewSafePoint: current}, err
}

// KvScanLock applies the range and the limit, which the in-memory store ignores.
func (s *store) KvScanLock(
	ctx context.Context, r *kvrpcpb.ScanLockRequest,
) (*kvrpcpb.ScanLockResponse, error) {
	reply, err := call[kvrpcpb.ScanLockResponse](ctx, s, "ScanLock", tikvrpc.CmdScanLock, r)
	if err != nil {
		return nil, err
	}
	reply.Locks = slices.DeleteFunc(reply.Locks, func(lock *kvrpcpb.LockInfo) bool {
		isAfter := len(r.EndKey) > 0 && bytes.Compare(lock.Key, r.EndKey) >= 0
		return isAfter || bytes.Compare(lock.Key, r.StartKey) < 0
	})
	if r.Limit > 0 {
		reply.Locks = reply.Locks[:min(len(reply.Locks), int(r.Limit))]
	}
	return reply, nil
}
