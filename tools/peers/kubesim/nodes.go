package main

import (
	"bufio"
	"context"
	"flag"
	"fmt"
	"os"
	"sync/atomic"
	"time"

	coordinationv1 "k8s.io/api/coordination/v1"
	corev1 "k8s.io/api/core/v1"
	apierrors "k8s.io/apimachinery/pkg/api/errors"
	"k8s.io/apimachinery/pkg/api/resource"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	"k8s.io/client-go/kubernetes"
)

const (
	leaseNamespace  = "kube-node-lease"
	nodePrefix      = "fake-"
	nodeConnections = 8
	nodeWorkers     = 32               // concurrent requests for leases, and as many for pods
	renewInterval   = 10 * time.Second // a kubelet's
)

// A fleet is a number of nodes that share their connections and one informer of pods.
type fleet struct {
	clients            []*kubernetes.Clientset
	count              int
	podAddresses       atomic.Uint32
	renewals, statuses recorder
	failures           atomic.Int64
	isPaused           atomic.Bool
}

// Writes is the output of the nodes: their writes since the previous output.
type Writes struct {
	Renewals Latencies `json:"renewals"`
	Statuses Latencies `json:"statuses"`
	Failures int64     `json:"failures"`
	Seconds  float64   `json:"seconds"`
}

// nodesCommand registers nodes, prints "ready", and runs them until its input is closed. For each
// line of input it prints their Writes. After the line "pause", they renew no leases until the next.
func nodesCommand(ctx context.Context, arguments []string) error {
	flags := flag.NewFlagSet("kubesim nodes", flag.ExitOnError)
	count := flags.Int("count", 100, "number of nodes")
	_ = flags.Parse(arguments)
	s, err := connect(ctx)
	if err != nil {
		return err
	}
	f := &fleet{clients: s.clients(nodeConnections), count: *count}
	if err := ensureNamespace(ctx, f.client(0), leaseNamespace); err != nil {
		return err
	}
	if err := inParallel(nodeWorkers, f.count, func(i int) error { return f.register(ctx, i) }); err != nil {
		return err
	}
	begun := begin()
	go f.runPods(ctx)
	go f.renewLeases(ctx)
	for input := bufio.NewScanner(os.Stdin); input.Scan(); {
		f.isPaused.Store(input.Text() == "pause")
		report(Writes{f.renewals.take(), f.statuses.take(), f.failures.Swap(0), time.Since(begun).Seconds()})
		begun = time.Now()
	}
	return nil
}

func nodeName(i int) string { return fmt.Sprintf("%s%05d", nodePrefix, i) }

func (f *fleet) client(i int) *kubernetes.Clientset { return f.clients[i%len(f.clients)] }

func (f *fleet) register(ctx context.Context, i int) error {
	client, name := f.client(i), nodeName(i)
	now := metav1.Now()
	capacity := corev1.ResourceList{
		corev1.ResourceCPU: resource.MustParse("32"), corev1.ResourceMemory: resource.MustParse("256Gi"),
		corev1.ResourcePods: resource.MustParse("110"), corev1.ResourceEphemeralStorage: resource.MustParse("1Ti"),
	}
	node := &corev1.Node{
		ObjectMeta: metav1.ObjectMeta{Name: name, Labels: map[string]string{
			"kubernetes.io/hostname": name, "kubernetes.io/os": "linux", "kubernetes.io/arch": "amd64",
			"topology.kubernetes.io/zone": fmt.Sprintf("zone-%d", i%3), "type": "kubesim",
		}},
	}
	status := corev1.NodeStatus{
		Capacity: capacity, Allocatable: capacity,
		Addresses:       []corev1.NodeAddress{{Type: corev1.NodeInternalIP, Address: "127.0.0.1"}, {Type: corev1.NodeHostName, Address: name}},
		DaemonEndpoints: corev1.NodeDaemonEndpoints{KubeletEndpoint: corev1.DaemonEndpoint{Port: 30999}}, // nothing listens there
		NodeInfo:        corev1.NodeSystemInfo{KubeletVersion: "v1.37.3", OperatingSystem: "linux", Architecture: "amd64", ContainerRuntimeVersion: "kubesim://1"},
	}
	for _, kind := range []corev1.NodeConditionType{corev1.NodeReady, corev1.NodeMemoryPressure, corev1.NodeDiskPressure, corev1.NodePIDPressure} {
		condition := corev1.NodeCondition{Type: kind, Status: corev1.ConditionFalse, Reason: "Simulated", LastHeartbeatTime: now, LastTransitionTime: now}
		if kind == corev1.NodeReady {
			condition.Status = corev1.ConditionTrue
		}
		status.Conditions = append(status.Conditions, condition)
	}
	if err := f.renew(ctx, i); err != nil {
		return err
	}
	existing, err := client.CoreV1().Nodes().Create(ctx, node, metav1.CreateOptions{})
	for apierrors.IsAlreadyExists(err) || apierrors.IsConflict(err) {
		existing, err = client.CoreV1().Nodes().Get(ctx, name, metav1.GetOptions{})
	}
	for err == nil {
		existing.Status = status
		if _, err = client.CoreV1().Nodes().UpdateStatus(ctx, existing, metav1.UpdateOptions{}); !apierrors.IsConflict(err) {
			break
		}
		existing, err = client.CoreV1().Nodes().Get(ctx, name, metav1.GetOptions{})
	}
	return err
}

func (f *fleet) renew(ctx context.Context, i int) error {
	name, seconds, now := nodeName(i), int32(40), metav1.NowMicro()
	leases := f.client(i).CoordinationV1().Leases(leaseNamespace)
	lease, err := leases.Get(ctx, name, metav1.GetOptions{})
	if apierrors.IsNotFound(err) {
		_, err = leases.Create(ctx, &coordinationv1.Lease{
			ObjectMeta: metav1.ObjectMeta{Name: name, Namespace: leaseNamespace},
			Spec:       coordinationv1.LeaseSpec{HolderIdentity: &name, LeaseDurationSeconds: &seconds, RenewTime: &now},
		}, metav1.CreateOptions{})
		return err
	}
	if err != nil {
		return err
	}
	lease.Spec.RenewTime = &now
	defer f.renewals.record(time.Now())
	_, err = leases.Update(ctx, lease, metav1.UpdateOptions{})
	return err
}

// renewLeases renews each lease once in an interval, spread over it as in a cluster of kubelets.
func (f *fleet) renewLeases(ctx context.Context) {
	slots := make(chan struct{}, nodeWorkers)
	begun, done := time.Now(), 0
	for range time.Tick(max(renewInterval/time.Duration(f.count), time.Millisecond)) {
		for due := int(time.Since(begun) * time.Duration(f.count) / renewInterval); done < due; done++ {
			if f.isPaused.Load() {
				continue
			}
			slots <- struct{}{}
			go func(i int) {
				defer func() { <-slots }()
				if err := f.renew(ctx, i); err != nil {
					f.failures.Add(1)
					fmt.Fprintln(os.Stderr, "kubesim: lease of", nodeName(i), err)
				}
			}(done % f.count)
		}
	}
}
