package main

import (
	"context"
	"fmt"
	"time"

	appsv1 "k8s.io/api/apps/v1"
	corev1 "k8s.io/api/core/v1"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	"k8s.io/client-go/kubernetes"
)

// deployCommand times Deployments of one replica, each from its request until a watch has seen its pod run.
func deployCommand(ctx context.Context, arguments []string) error {
	flags, keep := newLoadFlags("deploy")
	var namespace string
	flags.StringVar(&namespace, "namespace", "bench-deploy", "namespace to create for the Deployments")
	times := flags.Int("times", 10, "number of Deployments, one at a time")
	_ = flags.Parse(arguments)
	s, err := connect(ctx)
	if err != nil {
		return err
	}
	clients := s.clients(len(s.configs))
	client := clients[0]
	if err := ensureNamespaceForPods(ctx, client, namespace); err != nil {
		return err
	}
	var starts recorder
	begun := begin()
	for i := range *times {
		if err := deploy(ctx, clients[i%len(clients)], namespace, fmt.Sprintf("one-%d", i), &starts); err != nil {
			return err
		}
	}
	report(s.result(begun, &starts))
	if *keep {
		return nil
	}
	return deleteNamespace(ctx, client, namespace)
}

func deploy(ctx context.Context, client *kubernetes.Clientset, namespace, app string, starts *recorder) error {
	watcher, err := client.CoreV1().Pods(namespace).Watch(ctx, metav1.ListOptions{LabelSelector: "app=" + app})
	if err != nil {
		return err
	}
	defer watcher.Stop()
	template, replicas := podTemplate(app), int32(1)
	deployment := &appsv1.Deployment{
		ObjectMeta: metav1.ObjectMeta{Name: app},
		Spec: appsv1.DeploymentSpec{
			Replicas: &replicas, Selector: &metav1.LabelSelector{MatchLabels: template.Labels}, Template: template,
		},
	}
	sent := time.Now()
	if _, err := client.AppsV1().Deployments(namespace).Create(ctx, deployment, metav1.CreateOptions{}); err != nil {
		return err
	}
	for late := time.After(time.Minute); ; {
		select {
		case event, open := <-watcher.ResultChan():
			if !open {
				return fmt.Errorf("the watch of %s ended", app)
			}
			if pod, ok := event.Object.(*corev1.Pod); ok && pod.Status.Phase == corev1.PodRunning {
				starts.record(sent)
				return nil
			}
		case <-late:
			return fmt.Errorf("no pod of %s ran within a minute", app)
		}
	}
}
