// Command kubeload loads a store like Kubernetes, and prints the results as lines of JSON.
//
// Objects have keys of 70 bytes under one prefix and values of 512 bytes. They are written and read
// with the client package that a kube-apiserver uses. Each run has one load:
//
//	kubeload transactions   creates, gets, updates, lists and deletes, with one watcher of everything
//	kubeload fill           many objects, as fast as possible
//	kubeload update         updates of existing objects
//	kubeload get            reads of existing objects
//	kubeload pages          lists that begin anywhere among existing objects
//	kubeload paced          puts at a fixed rate until its input ends, for the latency during other work
//	kubeload list           reads of all objects in one answer
//	kubeload watch-latency  puts at a fixed rate, and the latency until their watchers receive them
//	kubeload keepalive      renewals of leases, each on a separate stream
//	kubeload idle           idle connections, streams or watchers, until its input ends
//
// With -server-pid, each line contains the processor time of that process per operation.
package main

import (
	"flag"
	"fmt"
	"os"
)

var loads = map[string]func(*settings) error{
	"transactions":  transactions,
	"fill":          fill,
	"update":        update,
	"get":           get,
	"pages":         pages,
	"paced":         paced,
	"list":          list,
	"watch-latency": watchLatency,
	"keepalive":     keepAlive,
	"idle":          idle,
}

// settings contains the flags of all loads; each load reads some of them.
type settings struct {
	endpoint    string
	serverPID   int
	connections int
	clients     int
	objects     int
	first       int
	operations  int
	lists       int
	listLimit   int64
	rate        int
	seconds     float64
	streams     int
	watchers    int
	kind        string
}

func parse(arguments []string) (*settings, error) {
	s := &settings{}
	flags := flag.NewFlagSet("kubeload", flag.ContinueOnError)
	flags.StringVar(&s.endpoint, "endpoint", "127.0.0.1:2379", "host:port of the server")
	flags.IntVar(&s.serverPID, "server-pid", 0, "process whose processor time is measured; 0: none")
	flags.IntVar(&s.connections, "connections", 50, "connections")
	flags.IntVar(&s.clients, "clients", 300, "concurrent operations")
	flags.IntVar(&s.objects, "objects", 50_000, "number of objects")
	flags.IntVar(&valueBytes, "value-bytes", 512, "length of each value")
	flags.IntVar(&s.first, "first", 0, "fill: number of existing objects")
	flags.IntVar(&s.operations, "operations", 50_000, "operations, in loads without one per object")
	flags.IntVar(&s.lists, "lists", 1_000, "transactions: lists")
	flags.Int64Var(&s.listLimit, "list-limit", 500, "transactions, pages: objects in a list")
	flags.IntVar(&s.rate, "rate", 1_000, "puts per second, in loads with a fixed rate")
	flags.Float64Var(&s.seconds, "seconds", 10, "watch-latency: duration of the puts")
	flags.IntVar(&s.streams, "streams", 10, "watch-latency, idle watchers: streams")
	flags.IntVar(&s.watchers, "watchers", 1_000, "watch-latency: watchers, each with a separate key")
	flags.StringVar(&s.kind, "kind", "connections", "idle: connections, streams or watchers")
	if err := flags.Parse(arguments); err != nil {
		return nil, err
	}
	if flags.NArg() > 0 {
		return nil, fmt.Errorf("unexpected argument %q", flags.Arg(0))
	}
	return s, nil
}

func run(arguments []string) error {
	if len(arguments) == 0 || loads[arguments[0]] == nil {
		return fmt.Errorf("name a load: transactions, fill, update, get, pages, paced, list, watch-latency, keepalive or idle")
	}
	s, err := parse(arguments[1:])
	if err != nil {
		return err
	}
	return loads[arguments[0]](s)
}

func main() {
	if err := run(os.Args[1:]); err != nil {
		fmt.Fprintln(os.Stderr, "kubeload:", err)
		os.Exit(1)
	}
}
