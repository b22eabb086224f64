package main

import (
	"context"
	"fmt"
	"time"

	corev1 "k8s.io/api/core/v1"
	"k8s.io/apimachinery/pkg/api/resource"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	"k8s.io/apimachinery/pkg/fields"
	"k8s.io/client-go/kubernetes"
	"k8s.io/client-go/tools/cache"
)

const (
	podsPerApp = 100
	silenceMax = 2 * time.Minute
)

type podLoad struct {
	namespace     string
	pods, clients int
	rate          float64
	creates       recorder
}

// scheduleCommand times pods from the first request until an informer has seen the last one run.
// The latencies are those of the creates.
func scheduleCommand(ctx context.Context, arguments []string) error {
	load := &podLoad{}
	flags, keep := newLoadFlags("schedule")
	flags.StringVar(&load.namespace, "namespace", "bench-schedule", "namespace to create for the pods")
	flags.IntVar(&load.pods, "pods", 3000, "number of pods")
	flags.IntVar(&load.clients, "clients", 32, "number of clients that create them")
	flags.Float64Var(&load.rate, "rate", 0, "pods in a second; 0: as fast as possible")
	_ = flags.Parse(arguments)
	s, err := connect(ctx)
	if err != nil {
		return err
	}
	client := s.client()
	if err := ensureNamespaceForPods(ctx, client, load.namespace); err != nil {
		return err
	}
	seen := load.watch(ctx, client)
	begun := begin()
	created := make(chan error, 1)
	go func() { created <- load.create(ctx, s, begun) }()
	if err := load.waitUntilRunning(created, seen); err != nil {
		return err
	}
	report(s.result(begun, &load.creates))
	if *keep {
		return nil
	}
	return deleteNamespace(ctx, client, load.namespace)
}

// watch uses an informer, which lists again if the server ends a watch that falls behind.
func (l *podLoad) watch(ctx context.Context, client *kubernetes.Clientset) <-chan *corev1.Pod {
	seen := make(chan *corev1.Pod, l.pods)
	see := func(object any) { seen <- object.(*corev1.Pod) }
	_, informer := cache.NewInformerWithOptions(cache.InformerOptions{
		ListerWatcher: cache.NewListWatchFromClient(client.CoreV1().RESTClient(), "pods", l.namespace, fields.Everything()),
		ObjectType:    &corev1.Pod{},
		Handler:       cache.ResourceEventHandlerFuncs{AddFunc: see, UpdateFunc: func(_, object any) { see(object) }},
	})
	go informer.RunWithContext(ctx)
	cache.WaitForCacheSync(ctx.Done(), informer.HasSynced)
	return seen
}

// create counts latencies at a fixed rate from the scheduled time, so that a stall of the server
// shows in every request that it delays.
func (l *podLoad) create(ctx context.Context, s *server, begun time.Time) error {
	clients := s.clients(l.clients)
	return inParallel(l.clients, l.pods, func(i int) error {
		app := fmt.Sprintf("app-%d", i/podsPerApp)
		template := podTemplate(app)
		pod := &corev1.Pod{ObjectMeta: template.ObjectMeta, Spec: template.Spec}
		pod.Name = fmt.Sprintf("%s-%d", app, i%podsPerApp)
		due := time.Now()
		if l.rate > 0 {
			due = begun.Add(time.Duration(float64(i) / l.rate * float64(time.Second)))
			time.Sleep(time.Until(due))
		}
		defer l.creates.record(due)
		_, err := clients[i%l.clients].CoreV1().Pods(l.namespace).Create(ctx, pod, metav1.CreateOptions{})
		return err
	})
}

func (l *podLoad) waitUntilRunning(created <-chan error, seen <-chan *corev1.Pod) error {
	running := map[string]bool{}
	silence := time.NewTimer(silenceMax)
	for created != nil || len(running) < l.pods {
		select {
		case err := <-created:
			if err != nil {
				return err
			}
			created = nil
		case pod := <-seen:
			silence.Reset(silenceMax)
			if pod.Status.Phase == corev1.PodRunning {
				running[pod.Name] = true
			}
		case <-silence.C:
			return fmt.Errorf("no pod changed for %v: %d of %d run", silenceMax, len(running), l.pods)
		}
	}
	return nil
}

func podTemplate(app string) corev1.PodTemplateSpec {
	requests := corev1.ResourceList{
		corev1.ResourceCPU: resource.MustParse("10m"), corev1.ResourceMemory: resource.MustParse("16Mi"),
	}
	return corev1.PodTemplateSpec{
		ObjectMeta: metav1.ObjectMeta{Labels: map[string]string{"app": app}},
		Spec: corev1.PodSpec{Containers: []corev1.Container{
			{Name: "main", Image: "none.invalid/app:1", Resources: corev1.ResourceRequirements{Requests: requests}},
		}},
	}
}
