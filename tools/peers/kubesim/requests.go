package main

import (
	"bufio"
	"context"
	"flag"
	"fmt"
	"io"
	"os"
	"sync/atomic"
	"time"

	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	"k8s.io/apimachinery/pkg/runtime"
	"k8s.io/client-go/kubernetes"
)

type request struct {
	method, path, contentType, body, accept string
	into                                    runtime.Object // nil discards the response
}

// requestLoads has a function for each load. It gets the number of the client, whose own objects it
// may change, and a number that no object or other request has.
var requestLoads = map[string]func(client, n int) request{
	"get":           func(c, _ int) request { return get(named(deployments, c)) },
	"get-custom":    func(c, _ int) request { return get(named(databases, c)) },
	"list":          func(_, _ int) request { return get(listed + "/pods?limit=500") },
	"list-table":    func(_, _ int) request { return getAs("Table", listed+"/pods?limit=500") },
	"list-metadata": func(_, _ int) request { return getAs("PartialObjectMetadataList", listed+"/pods?limit=500") },
	"list-custom":   func(_, _ int) request { return get(databases + "?limit=500") },
	"select-label":  func(c, _ int) request { return get(fmt.Sprint(listed, "/pods?labelSelector=app%3Da", c)) },
	"select-custom": func(c, _ int) request { return get(fmt.Sprint(databases, "?labelSelector=app%3Da", c)) },
	"select-phase":  func(_, _ int) request { return get(listed + "/pods?fieldSelector=status.phase%3DFailed") },
	"decode-metadata": func(_, _ int) request {
		r := getAs("PartialObjectMetadataList", listed+"/pods?limit=500")
		r.into = &metav1.PartialObjectMetadataList{}
		return r
	},
	"select-events": func(c, _ int) request {
		return get(fmt.Sprint(listed, "/events?fieldSelector=involvedObject.name%3Do", c))
	},
	"apply":        func(c, _ int) request { return apply(deployments, c, deployment(c)) },
	"apply-custom": func(c, _ int) request { return apply(databases, c, database(c)) },
	"patch": func(c, n int) request {
		return patch("strategic-merge", named(listed+"/pods", c), fmt.Sprintf(`{"metadata":{"annotations":{"n":"%d"}}}`, n))
	},
	"patch-status": func(c, n int) request {
		return patch("merge", named(databases, c)+"/status", fmt.Sprintf(`{"status":{"conditions":[`+
			`{"type":"Ready","status":"True","message":"%d","lastTransitionTime":"2026-01-01T00:00:00Z"}]}}`, n))
	},
	"create-custom": func(_, n int) request { return post(databases, database(n)) },
	"create-secret": func(_, n int) request { return post(withQuota+"/secrets", secret(n)) },
	"create-quota":  func(_, n int) request { return post(withQuota+"/pods", pod(n)) },
	"create-policy": func(_, n int) request { return post(withPolicy+"/pods", pod(n)) },
	"token":         func(_, _ int) request { return post(listed+"/serviceaccounts/default/token", `{"spec":{}}`) },
	"access-review": func(_, _ int) request {
		return post("/apis/authorization.k8s.io/v1/subjectaccessreviews",
			`{"spec":{"user":"a","groups":["system:authenticated"],"resourceAttributes":{"verb":"get","resource":"pods"}}}`)
	},
}

// requestsCommand creates its fixtures, and then runs the load that each line of its input names.
// Most loads discard the responses, so their figures are the server's.
func requestsCommand(ctx context.Context, arguments []string) error {
	flags := flag.NewFlagSet("kubesim requests", flag.ExitOnError)
	objects := flags.Int("objects", 2000, "number of pods, of Events and of custom resources")
	count := flags.Int("clients", 16, "number of connections, each with one request at a time")
	duration := flags.Duration("for", time.Second, "duration of each load")
	_ = flags.Parse(arguments)
	s, err := connect(ctx)
	if err != nil {
		return err
	}
	s.noCompression = true // kube-apiserver would spend most of a list in gzip
	if err := createFixtures(ctx, s.client(), *objects, *count); err != nil {
		return err
	}
	clients := s.clients(*count)
	var numbers atomic.Int64
	fmt.Println("ready")
	for input := bufio.NewScanner(os.Stdin); input.Scan(); {
		next := requestLoads[input.Text()]
		if next == nil {
			return fmt.Errorf("there is no load %q", input.Text())
		}
		var requests recorder
		begun := time.Now()
		err := inParallel(*count, *count, func(i int) (err error) {
			for err == nil && time.Since(begun) < *duration {
				sent := time.Now()
				err = next(i, *objects+int(numbers.Add(1))).send(ctx, clients[i])
				requests.record(sent)
			}
			return err
		})
		if err != nil {
			return err
		}
		report(s.result(begun, &requests))
	}
	return nil
}

func named(collection string, n int) string { return fmt.Sprint(collection, "/o", n) }

func get(path string) request { return request{method: "GET", path: path} }

// getAs asks for a table as kubectl does, or for metadata as client-go's metadata informers do.
func getAs(kind, path string) request {
	parameters := ";as=" + kind + ";g=meta.k8s.io;v=v1"
	accept := "application/json" + parameters
	if kind != "Table" {
		accept = protobuf + parameters + "," + accept
	}
	return request{method: "GET", path: path, accept: accept}
}

func post(path, body string) request {
	return request{method: "POST", path: path, contentType: "application/json", body: body}
}

func patch(kind, path, body string) request {
	return request{method: "PATCH", path: path, contentType: "application/" + kind + "-patch+json", body: body}
}

func apply(collection string, n int, body string) request {
	path := named(collection, n) + "?fieldManager=bench&force=true"
	return request{method: "PATCH", path: path, contentType: "application/apply-patch+yaml", body: body}
}

func (r request) send(ctx context.Context, client *kubernetes.Clientset) error {
	call := client.CoreV1().RESTClient().Verb(r.method).RequestURI(r.path)
	if r.body != "" {
		call.SetHeader("Content-Type", r.contentType).Body([]byte(r.body))
	}
	if r.accept != "" {
		call.SetHeader("Accept", r.accept)
	}
	if r.into != nil {
		return call.Do(ctx).Into(r.into)
	}
	body, err := call.Stream(ctx)
	if err != nil {
		return fmt.Errorf("%s %s: %w", r.method, r.path, err)
	}
	defer body.Close()
	_, err = io.Copy(io.Discard, body)
	return err
}

func sendAll(ctx context.Context, client *kubernetes.Clientset, requests ...request) error {
	for _, r := range requests {
		if err := r.send(ctx, client); err != nil {
			return err
		}
	}
	return nil
}
