package main

import (
	"context"
	"fmt"
	"strings"
	"time"

	corev1 "k8s.io/api/core/v1"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
)

// createCommand lets each client create ConfigMaps of 256 bytes, one after another.
func createCommand(ctx context.Context, arguments []string) error {
	flags, keep := newLoadFlags("create")
	var namespace string
	flags.StringVar(&namespace, "namespace", "bench-create", "namespace to create for the ConfigMaps")
	count := flags.Int("clients", 32, "number of connections, each with one request at a time")
	duration := flags.Duration("for", 10*time.Second, "duration of the load")
	_ = flags.Parse(arguments)
	s, err := connect(ctx)
	if err != nil {
		return err
	}
	first := s.client()
	if err := ensureNamespace(ctx, first, namespace); err != nil {
		return err
	}
	clients := s.clients(*count)
	for _, client := range clients { // opens the connections
		if _, err := client.CoreV1().ConfigMaps(namespace).List(ctx, metav1.ListOptions{Limit: 1}); err != nil {
			return err
		}
	}
	data := map[string]string{"value": strings.Repeat("x", 256)}
	var creates recorder
	begun := begin()
	err = inParallel(*count, *count, func(i int) (err error) {
		for n := 0; err == nil && time.Since(begun) < *duration; n++ {
			sent := time.Now()
			configMap := &corev1.ConfigMap{ObjectMeta: metav1.ObjectMeta{Name: fmt.Sprintf("c%d-%d", i, n)}, Data: data}
			_, err = clients[i].CoreV1().ConfigMaps(namespace).Create(ctx, configMap, metav1.CreateOptions{})
			creates.record(sent)
		}
		return err
	})
	if err != nil {
		return err
	}
	report(s.result(begun, &creates))
	if *keep {
		return nil
	}
	return deleteNamespace(ctx, first, namespace)
}
