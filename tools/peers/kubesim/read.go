package main

import (
	"context"
	"errors"
	"fmt"
	"strings"
	"time"

	corev1 "k8s.io/api/core/v1"
	apierrors "k8s.io/apimachinery/pkg/api/errors"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	"k8s.io/client-go/kubernetes"
)

const readNamespace = "bench-read"

// readCommand lets each client get or list ConfigMaps of 1 KiB, one request after another.
func readCommand(ctx context.Context, arguments []string) error {
	flags, keep := newLoadFlags("read")
	verb := flags.String("verb", "get", "get or list")
	version := flags.String("version", "", "resourceVersion of the reads; empty: consistent")
	objects := flags.Int("objects", 100, "number of ConfigMaps")
	count := flags.Int("clients", 32, "number of connections, each with one request at a time")
	interval := flags.Duration("write-every", 10*time.Millisecond, "interval at which Secrets are created")
	duration := flags.Duration("for", 10*time.Second, "duration of the load")
	_ = flags.Parse(arguments)
	read := map[string]func(client *kubernetes.Clientset, n int) error{
		"get": func(client *kubernetes.Clientset, n int) error {
			options := metav1.GetOptions{ResourceVersion: *version}
			_, err := client.CoreV1().ConfigMaps(readNamespace).Get(ctx, fmt.Sprint("c", n%*objects), options)
			return err
		},
		"list": func(client *kubernetes.Clientset, _ int) error {
			_, err := client.CoreV1().ConfigMaps(readNamespace).List(ctx, metav1.ListOptions{ResourceVersion: *version})
			return err
		},
	}[*verb]
	if read == nil {
		return fmt.Errorf("-verb is %q, not get or list", *verb)
	}
	s, err := connect(ctx)
	if err != nil {
		return err
	}
	first := s.client()
	if err := ensureObjectsToRead(ctx, first, *objects); err != nil {
		return err
	}
	clients := s.clients(*count)
	for _, client := range clients { // opens the connections, and lets the server's cache catch up
		if _, err := client.CoreV1().ConfigMaps(readNamespace).List(ctx, metav1.ListOptions{Limit: 1}); err != nil {
			return err
		}
	}
	var reads recorder
	begun := begin()
	written := make(chan error)
	go func() { written <- advanceRevision(ctx, first, *interval, begun.Add(*duration)) }()
	err = inParallel(*count, *count, func(i int) (err error) {
		for n := i; err == nil && time.Since(begun) < *duration; n++ {
			sent := time.Now()
			err = read(clients[i], n)
			reads.record(sent)
		}
		return err
	})
	if err := errors.Join(err, <-written); err != nil {
		return err
	}
	report(s.result(begun, &reads))
	if *keep {
		return nil
	}
	return deleteNamespace(ctx, first, readNamespace)
}

func ensureObjectsToRead(ctx context.Context, client *kubernetes.Clientset, count int) error {
	if err := ensureNamespace(ctx, client, readNamespace); err != nil {
		return err
	}
	data := map[string]string{"value": strings.Repeat("x", 1024)}
	return inParallel(8, count, func(i int) error {
		configMap := &corev1.ConfigMap{ObjectMeta: metav1.ObjectMeta{Name: fmt.Sprint("c", i)}, Data: data}
		_, err := client.CoreV1().ConfigMaps(readNamespace).Create(ctx, configMap, metav1.CreateOptions{})
		if apierrors.IsAlreadyExists(err) {
			return nil
		}
		return err
	})
}

// advanceRevision writes another kind, so that a cache of ConfigMaps has to ask for its progress.
// A slow write does not delay the next, so that every load has the same number of them.
func advanceRevision(ctx context.Context, client *kubernetes.Clientset, interval time.Duration, end time.Time) error {
	begun := time.Now()
	return inParallel(32, int(end.Sub(begun)/interval), func(i int) error {
		time.Sleep(time.Until(begun.Add(time.Duration(i+1) * interval)))
		secret := &corev1.Secret{ObjectMeta: metav1.ObjectMeta{GenerateName: "s"}}
		_, err := client.CoreV1().Secrets(readNamespace).Create(ctx, secret, metav1.CreateOptions{})
		return err
	})
}
