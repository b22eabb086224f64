package main

import (
	"context"
	"time"

	corev1 "k8s.io/api/core/v1"
	apierrors "k8s.io/apimachinery/pkg/api/errors"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	"k8s.io/apimachinery/pkg/util/wait"
	"k8s.io/client-go/kubernetes"
)

func ensureNamespace(ctx context.Context, client *kubernetes.Clientset, name string) error {
	namespace := &corev1.Namespace{ObjectMeta: metav1.ObjectMeta{Name: name}}
	_, err := client.CoreV1().Namespaces().Create(ctx, namespace, metav1.CreateOptions{})
	if apierrors.IsAlreadyExists(err) {
		return nil
	}
	return err
}

// ensureNamespaceForPods also waits for the service account, without which pods are rejected.
func ensureNamespaceForPods(ctx context.Context, client *kubernetes.Clientset, name string) error {
	if err := ensureNamespace(ctx, client, name); err != nil {
		return err
	}
	return wait.PollUntilContextTimeout(ctx, 50*time.Millisecond, time.Minute, true, func(ctx context.Context) (bool, error) {
		_, err := client.CoreV1().ServiceAccounts(name).Get(ctx, "default", metav1.GetOptions{})
		return err == nil, nil
	})
}

// deleteNamespace first deletes pods and ConfigMaps one by one: a request for all of them can time out.
func deleteNamespace(ctx context.Context, client *kubernetes.Clientset, name string) error {
	core := client.CoreV1()
	pods, err := core.Pods(name).List(ctx, metav1.ListOptions{})
	if err != nil {
		return err
	}
	configMaps, err := core.ConfigMaps(name).List(ctx, metav1.ListOptions{})
	if err != nil {
		return err
	}
	err = inParallel(32, len(pods.Items)+len(configMaps.Items), func(i int) (err error) {
		if i < len(pods.Items) {
			err = core.Pods(name).Delete(ctx, pods.Items[i].Name, *metav1.NewDeleteOptions(0))
		} else {
			err = core.ConfigMaps(name).Delete(ctx, configMaps.Items[i-len(pods.Items)].Name, metav1.DeleteOptions{})
		}
		if apierrors.IsNotFound(err) {
			return nil
		}
		return err
	})
	if err != nil {
		return err
	}
	if err := core.Namespaces().Delete(ctx, name, metav1.DeleteOptions{}); err != nil {
		return err
	}
	return wait.PollUntilContextTimeout(ctx, 200*time.Millisecond, 10*time.Minute, true, func(ctx context.Context) (bool, error) {
		_, err := core.Namespaces().Get(ctx, name, metav1.GetOptions{})
		return apierrors.IsNotFound(err), nil
	})
}
