package main

import (
	"context"
	"io"

	"github.com/pingcap/kvproto/pkg/metapb"
	"github.com/pingcap/kvproto/pkg/pdpb"
	pd "github.com/tikv/pd/client"
	"google.golang.org/grpc/codes"
	"google.golang.org/grpc/status"
)

// clusterID is checked like that of a real cluster.
const clusterID = 7

// placementDriver serves the port that clients are configured with.
type placementDriver struct {
	pdpb.UnimplementedPDServer
	*standIn
	address string
	network *network
}

func header() *pdpb.ResponseHeader { return &pdpb.ResponseHeader{ClusterId: clusterID} }

func (d *placementDriver) admit(name string, sent *pdpb.RequestHeader) error {
	if err := d.faults.take(name).before(); err != nil {
		return err
	}
	if sent.GetClusterId() != clusterID {
		return status.Errorf(codes.FailedPrecondition, "mismatch cluster id, need %d but got %d",
			clusterID, sent.GetClusterId())
	}
	return nil
}

func (d *placementDriver) GetMembers(
	ctx context.Context, _ *pdpb.GetMembersRequest,
) (*pdpb.GetMembersResponse, error) {
	if err := d.faults.take("GetMembers").before(); err != nil {
		return nil, err
	}
	self := &pdpb.Member{Name: "pd", MemberId: 1, ClientUrls: []string{"http://" + d.address}}
	return &pdpb.GetMembersResponse{
		Header: header(), Members: []*pdpb.Member{self}, Leader: self, EtcdLeader: self,
	}, nil
}

func (d *placementDriver) Tso(stream pdpb.PD_TsoServer) error {
	for {
		request, err := stream.Recv()
		if err == io.EOF {
			return nil
		} else if err != nil {
			return err
		}
		if err := d.admit("Tso", request.Header); err != nil {
			return err
		}
		// The answer is the last timestamp of the range that the client may use.
		timestamp := &pdpb.Timestamp{}
		for range request.Count {
			if timestamp.Physical, timestamp.Logical, err = d.driver.GetTS(stream.Context()); err != nil {
				return err
			}
		}
		timestamp.Physical += d.aheadMs.Load()
		reply := &pdpb.TsoResponse{Header: header(), Count: request.Count, Timestamp: timestamp}
		if err := stream.Send(reply); err != nil {
			return err
		}
	}
}

func (d *placementDriver) GetRegion(
	ctx context.Context, r *pdpb.GetRegionRequest,
) (*pdpb.GetRegionResponse, error) {
	if err := d.admit("GetRegion", r.Header); err != nil {
		return nil, err
	}
	return describe(d.driver.GetRegion(ctx, r.RegionKey))
}

func (d *placementDriver) GetPrevRegion(
	ctx context.Context, r *pdpb.GetRegionRequest,
) (*pdpb.GetRegionResponse, error) {
	if err := d.admit("GetPrevRegion", r.Header); err != nil {
		return nil, err
	}
	return describe(d.driver.GetPrevRegion(ctx, r.RegionKey))
}

func describe(region *pd.Region, err error) (*pdpb.GetRegionResponse, error) {
	if err != nil {
		return nil, err
	}
	return &pdpb.GetRegionResponse{Header: header(), Region: region.Meta, Leader: region.Leader}, nil
}

func (d *placementDriver) GetStore(
	ctx context.Context, r *pdpb.GetStoreRequest,
) (*pdpb.GetStoreResponse, error) {
	if err := d.admit("GetStore", r.Header); err != nil {
		return nil, err
	}
	found, err := d.driver.GetStore(ctx, r.StoreId)
	if err != nil {
		return nil, err
	}
	if found == nil {
		found = &metapb.Store{Id: r.StoreId, State: metapb.StoreState_Tombstone}
	} else {
		found = &metapb.Store{
			Id: found.Id, State: found.State, Address: d.network.stores[found.Id],
		}
	}
	return &pdpb.GetStoreResponse{Header: header(), Store: found}, nil
}
