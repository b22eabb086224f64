// Command kubesim loads a Kubernetes API server as ordinary client-go programs do. KUBECONFIG names
// the server, which can be any that has the public API:
//
//	kubesim nodes -count 1000        nodes without containers, until its input is closed
//	kubesim schedule -pods 3000      single pods, until a watch has seen all of them run
//	kubesim create -for 10s          ConfigMaps from many clients
//	kubesim deploy -times 10         Deployments of one replica, each until its pod runs
//	kubesim read -verb list          GETs or LISTs of ConfigMaps from many clients
//	kubesim requests                 the requests of operators and kubectl that its input names
//
// If KUBECONFIG lists several files, connections go to their servers in turn, as through a load
// balancer.
//
// A load prints "ready" when its timed part begins, and its result as JSON when that part ends, so
// that the caller can read the CPU time of all processes at both moments. Then it deletes its
// objects and their namespace, unless it has -keep.
package main

import (
	"context"
	"encoding/json"
	"flag"
	"fmt"
	"net"
	"os"
	"strings"
	"time"

	"k8s.io/client-go/kubernetes"
	"k8s.io/client-go/rest"
	"k8s.io/client-go/tools/clientcmd"
)

const protobuf = "application/vnd.kubernetes.protobuf"

// A command reads its flags before it connects.
var commands = map[string]func(ctx context.Context, arguments []string) error{
	"nodes":    nodesCommand,
	"schedule": scheduleCommand,
	"create":   createCommand,
	"deploy":   deployCommand,
	"read":     readCommand,
	"requests": requestsCommand,
}

func main() {
	if len(os.Args) < 2 || commands[os.Args[1]] == nil {
		fmt.Fprintln(os.Stderr, "usage: kubesim nodes|schedule|create|deploy|read|requests [flags]; -h lists the flags of each")
		os.Exit(2)
	}
	if err := commands[os.Args[1]](context.Background(), os.Args[2:]); err != nil {
		fmt.Fprintln(os.Stderr, "kubesim:", err)
		os.Exit(1)
	}
}

func newLoadFlags(command string) (flags *flag.FlagSet, keep *bool) {
	flags = flag.NewFlagSet("kubesim "+command, flag.ExitOnError)
	return flags, flags.Bool("keep", false, "do not delete the objects at the end")
}

// begin announces the timed part, and returns its start.
func begin() time.Time {
	fmt.Println("ready")
	return time.Now()
}

func report(result any) {
	_ = json.NewEncoder(os.Stdout).Encode(result)
}

// A server gets requests in protobuf if it responds in protobuf, otherwise in JSON.
type server struct {
	configs       []*rest.Config
	content       rest.ContentConfig
	noCompression bool
	connections   int
}

func connect(ctx context.Context) (*server, error) {
	// Typed clients send protobuf if the content type is empty.
	s := &server{content: rest.ContentConfig{ContentType: "application/json"}}
	for _, path := range strings.Split(os.Getenv("KUBECONFIG"), ":") {
		if path == "" { // client-go would look for another cluster
			return nil, fmt.Errorf("KUBECONFIG is not set, or has an empty path")
		}
		config, err := clientcmd.BuildConfigFromFlags("", path)
		if err != nil {
			return nil, err
		}
		config.QPS, config.Burst = -1, 0 // no rate limit in the client
		config.UserAgent = "kubesim"
		s.configs = append(s.configs, config)
	}
	var contentType string
	probe := s.client().CoreV1().RESTClient().Get().AbsPath("/api/v1/namespaces/default")
	if err := probe.SetHeader("Accept", protobuf+",application/json").Do(ctx).ContentType(&contentType).Error(); err != nil {
		return nil, err
	}
	if contentType == protobuf {
		s.content.ContentType, s.content.AcceptContentTypes = protobuf, protobuf+",application/json"
	}
	return s, nil
}

// client returns a client with its own connection: client-go shares none that has a custom dialer.
func (s *server) client() *kubernetes.Clientset {
	config := rest.CopyConfig(s.configs[s.connections%len(s.configs)])
	s.connections++
	config.ContentConfig, config.DisableCompression = s.content, s.noCompression
	config.Dial = (&net.Dialer{Timeout: 10 * time.Second}).DialContext
	return kubernetes.NewForConfigOrDie(config)
}

func (s *server) clients(count int) []*kubernetes.Clientset {
	clients := make([]*kubernetes.Clientset, count)
	for i := range clients {
		clients[i] = s.client()
	}
	return clients
}
