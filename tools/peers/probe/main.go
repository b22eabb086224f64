// The probe runs in each container of the comparison with Docker, and reports what it sees there.
//
// It speaks lines of JSON with the test, on a Unix socket that each service mounts. So the test
// needs neither engine to find its containers, and also reaches those without a network.
//
//	probe check        a health check: succeeds if the container's probe listens
//	probe hook NAME    reports that a hook ran
//	probe ANYTHING     reports its process, then ends if it is a task, or else serves
package main

import (
	"encoding/json"
	"log"
	"net"
	"os"
	"os/signal"
	"runtime"
	"syscall"
)

const socket = "/probe.sock"

// Facts are what a probe sees, by name.
type Facts map[string]string

// Message goes to the test. An event is confirmed, so that the test knows the order of all events.
type Message struct {
	Service string `json:"service"`
	Event   string `json:"event"`
	Facts   Facts  `json:"facts"`
}

// Request comes from the test.
type Request struct {
	Action  string
	Paths   []string
	Targets map[string]Target
	Mark    string
}

type connection struct {
	*json.Encoder
	*json.Decoder
}

func main() {
	runtime.GOMAXPROCS(1)
	switch {
	case len(os.Args) > 1 && os.Args[1] == "check":
		must(net.Dial("tcp", "127.0.0.1:"+os.Getenv("PROBE_PORT")))
	case len(os.Args) > 2 && os.Args[1] == "hook":
		report("hook "+os.Args[2], nil)
	default:
		run()
	}
}

func run() {
	signals := make(chan os.Signal, 1)
	signal.Notify(signals, syscall.SIGTERM, syscall.SIGINT, syscall.SIGQUIT, syscall.SIGUSR1)
	test := report("start", processFacts())
	if os.Getenv("PROBE_ROLE") == "task" {
		report("completion", nil)
		return
	}
	listen()
	go respond(test)
	if os.Getenv("PROBE_ROLE") == "stubborn" {
		select {}
	}
	report("signal "+(<-signals).String(), nil)
}

// report sends an event on a new connection, and returns that.
func report(event string, facts Facts) connection {
	stream := must(net.Dial("unix", socket))
	test := connection{json.NewEncoder(stream), json.NewDecoder(stream)}
	check(test.Encode(Message{os.Getenv("PROBE"), event, facts}))
	check(test.Decode(&Request{}))
	return test
}

func respond(test connection) {
	for {
		var request Request
		check(test.Decode(&request))
		facts := Facts{}
		switch request.Action {
		case "crash":
			os.Exit(1)
		case "write":
			writeMarks(facts, request.Paths, request.Mark)
		case "observe":
			addFiles(facts, request.Paths)
			addTargets(facts, request.Targets)
		}
		check(test.Encode(facts))
	}
}

func check(err error) {
	if err != nil {
		log.Fatal(err)
	}
}

func must[T any](value T, err error) T {
	check(err)
	return value
}
