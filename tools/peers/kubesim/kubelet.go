package main

import (
	"context"
	"fmt"
	"math/rand/v2"
	"strings"
	"time"

	corev1 "k8s.io/api/core/v1"
	apierrors "k8s.io/apimachinery/pkg/api/errors"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	"k8s.io/apimachinery/pkg/fields"
	"k8s.io/client-go/tools/cache"
	"k8s.io/client-go/util/workqueue"
)

// runPods does a kubelet's part for every pod that is bound to a node of the fleet.
func (f *fleet) runPods(ctx context.Context) {
	backoff := workqueue.NewTypedItemExponentialFailureRateLimiter[string](20*time.Millisecond, 5*time.Second)
	queue := workqueue.NewTypedRateLimitingQueue(backoff)
	enqueue := func(object any) {
		if pod, ok := object.(*corev1.Pod); ok && strings.HasPrefix(pod.Spec.NodeName, nodePrefix) {
			queue.Add(pod.Namespace + "/" + pod.Name)
		}
	}
	bound := fields.OneTermNotEqualSelector("spec.nodeName", "")
	store, informer := cache.NewInformerWithOptions(cache.InformerOptions{
		ListerWatcher: cache.NewListWatchFromClient(f.client(0).CoreV1().RESTClient(), "pods", metav1.NamespaceAll, bound),
		ObjectType:    &corev1.Pod{},
		Handler:       cache.ResourceEventHandlerFuncs{AddFunc: enqueue, UpdateFunc: func(_, object any) { enqueue(object) }},
	})
	for range nodeWorkers {
		go func() {
			for {
				key, _ := queue.Get()
				if object, exists, _ := store.GetByKey(key); exists {
					if err := f.syncPod(ctx, object.(*corev1.Pod)); err != nil {
						f.failures.Add(1)
						queue.AddRateLimited(key)
					} else {
						queue.Forget(key)
					}
				}
				queue.Done(key)
			}
		}()
	}
	informer.RunWithContext(ctx)
}

// syncPod starts a pending pod, completes one that never restarts, and removes a terminating one.
func (f *fleet) syncPod(ctx context.Context, pod *corev1.Pod) (err error) {
	pods := f.client(rand.IntN(len(f.clients))).CoreV1().Pods(pod.Namespace)
	switch {
	case pod.DeletionTimestamp != nil:
		options := metav1.NewDeleteOptions(0)
		options.Preconditions = &metav1.Preconditions{UID: &pod.UID}
		err = pods.Delete(ctx, pod.Name, *options)
	case pod.Status.Phase == corev1.PodPending:
		running := pod.DeepCopy()
		f.start(running)
		defer f.statuses.record(time.Now())
		_, err = pods.UpdateStatus(ctx, running, metav1.UpdateOptions{})
	case pod.Status.Phase == corev1.PodRunning && pod.Spec.RestartPolicy == corev1.RestartPolicyNever:
		succeeded := pod.DeepCopy()
		succeeded.Status.Phase = corev1.PodSucceeded
		_, err = pods.UpdateStatus(ctx, succeeded, metav1.UpdateOptions{})
	}
	if apierrors.IsNotFound(err) || apierrors.IsConflict(err) { // the informer will deliver the change
		return nil
	}
	return err
}

func (f *fleet) start(pod *corev1.Pod) {
	now, address, started := metav1.Now(), f.podAddresses.Add(1), true
	status := &pod.Status
	status.Phase, status.StartTime = corev1.PodRunning, &now
	status.HostIP, status.HostIPs = "127.0.0.1", []corev1.HostIP{{IP: "127.0.0.1"}}
	status.PodIP = fmt.Sprintf("198.18.%d.%d", address>>8&0xff, address&0xff) // a range for benchmarks
	status.PodIPs = []corev1.PodIP{{IP: status.PodIP}}
	status.ObservedGeneration = pod.Generation
	for _, kind := range []corev1.PodConditionType{
		corev1.PodReadyToStartContainers, corev1.PodInitialized, corev1.ContainersReady, corev1.PodReady,
	} {
		setCondition(status, corev1.PodCondition{
			Type: kind, Status: corev1.ConditionTrue, LastTransitionTime: now, ObservedGeneration: pod.Generation,
		})
	}
	status.ContainerStatuses = nil
	for _, c := range pod.Spec.Containers {
		status.ContainerStatuses = append(status.ContainerStatuses, corev1.ContainerStatus{
			Name: c.Name, Image: c.Image, ImageID: c.Image, ContainerID: "kubesim://" + string(pod.UID) + "-" + c.Name,
			Ready: true, Started: &started, Resources: &c.Resources, AllocatedResources: c.Resources.Requests,
			State: corev1.ContainerState{Running: &corev1.ContainerStateRunning{StartedAt: now}},
		})
	}
}

func setCondition(status *corev1.PodStatus, condition corev1.PodCondition) {
	for i := range status.Conditions {
		if status.Conditions[i].Type == condition.Type {
			status.Conditions[i] = condition
			return
		}
	}
	status.Conditions = append(status.Conditions, condition)
}
