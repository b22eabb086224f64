// A stand-in for a TiKV cluster: the in-memory store of TiKV's Go client, served over the protocol of
// real clusters.
//
// The first line of its output has the address of its placement driver in each network. Each line on standard input is then
// a command (see control.go), answered by one line. The program ends with its standard input, so that
// it never survives the test that started it.
package main

import (
	"flag"
	"fmt"
	"net"
	"os"
	"strings"
	"sync/atomic"

	"github.com/pingcap/kvproto/pkg/metapb"
	"github.com/pingcap/kvproto/pkg/pdpb"
	"github.com/pingcap/kvproto/pkg/tikvpb"
	"github.com/tikv/client-go/v2/testutils"
	pd "github.com/tikv/pd/client"
	"google.golang.org/grpc"
)

// standIn is the whole cluster.
type standIn struct {
	client  *testutils.MockClient
	cluster *testutils.MockCluster
	driver  pd.Client
	faults  faults
	// stores has the ids of the stores.
	stores   []uint64
	networks []*network
	// journal is nil unless it is requested.
	journal *journal
	// aheadMs is added to the time in all timestamps.
	aheadMs atomic.Int64
	// isVersion2 rejects reads like a cluster with storage.api-version = 2.
	isVersion2 atomic.Bool
}

func main() {
	stores := flag.Int("stores", 3, "number of stores; each region has a replica on all of them")
	networks := flag.Int("networks", 1, "number of networks that can be cut")
	keepJournal := flag.Bool("journal", false, "remember all batches, for the command journal")
	flag.Parse()
	client, cluster, driver, err := testutils.NewMockTiKV("", nil)
	check(err)
	ids, _, _, _ := testutils.BootstrapWithMultiStores(cluster, *stores)
	served := &standIn{client: client, cluster: cluster, driver: driver, stores: ids}
	if *keepJournal {
		served.journal = &journal{batches: map[uint64]*batch{}}
	}
	var addresses []string
	for range *networks {
		addresses = append(addresses, served.connect(newNetwork()))
	}
	fmt.Println(strings.Join(addresses, " "))
	served.control(os.Stdin, os.Stdout)
}

// connect serves the cluster in one more network, and returns the address of its placement driver.
func (s *standIn) connect(network *network) string {
	isFirst := len(s.networks) == 0
	s.networks = append(s.networks, network)
	for _, id := range s.stores {
		network.stores[id] = listen(network, func(address string, server *grpc.Server) {
			if isFirst {
				s.cluster.UpdateStoreAddr(id, address, &metapb.StoreLabel{Key: "id", Value: fmt.Sprint(id)})
			}
			known := s.cluster.GetStore(id).Address
			tikvpb.RegisterTikvServer(server, &store{standIn: s, address: known})
		})
	}
	return listen(network, func(address string, server *grpc.Server) {
		pdpb.RegisterPDServer(server, &placementDriver{standIn: s, address: address, network: network})
	})
}

// listen serves on a free port of this machine and returns its address.
func listen(network *network, register func(address string, server *grpc.Server)) string {
	listener, err := net.Listen("tcp", "127.0.0.1:0")
	check(err)
	address := listener.Addr().String()
	server := grpc.NewServer(
		grpc.MaxRecvMsgSize(64<<20),
		grpc.UnaryInterceptor(network.unary),
		grpc.StreamInterceptor(network.stream),
	)
	register(address, server)
	go func() { check(server.Serve(listener)) }()
	return address
}

func check(err error) {
	if err != nil {
		fmt.Fprintln(os.Stderr, err)
		os.Exit(1)
	}
}
