package main

import (
	"slices"
	"sync"
	"sync/atomic"
	"time"
)

// Result is the output of a load.
type Result struct {
	Latencies
	Seconds     float64 `json:"seconds"`
	ContentType string  `json:"content_type"`
}

func (s *server) result(begun time.Time, operations *recorder) Result {
	seconds := time.Since(begun).Seconds()
	return Result{operations.take(), seconds, s.content.ContentType}
}

// Latencies summarises the latencies of several operations, in milliseconds.
type Latencies struct {
	Count int     `json:"count"`
	P50   float64 `json:"p50_ms"`
	P99   float64 `json:"p99_ms"`
}

// A recorder collects latencies from several goroutines.
type recorder struct {
	lock      sync.Mutex
	latencies []time.Duration
}

// record adds an operation that ends now.
func (r *recorder) record(begun time.Time) {
	latency := time.Since(begun)
	r.lock.Lock()
	defer r.lock.Unlock()
	r.latencies = append(r.latencies, latency)
}

// take summarises the operations since its last call.
func (r *recorder) take() Latencies {
	r.lock.Lock()
	latencies := r.latencies
	r.latencies = nil
	r.lock.Unlock()
	if len(latencies) == 0 {
		return Latencies{}
	}
	slices.Sort(latencies)
	at := func(percent int) float64 {
		return float64(latencies[(len(latencies)-1)*percent/100].Microseconds()) / 1000
	}
	return Latencies{len(latencies), at(50), at(99)}
}

// inParallel calls work for 0 to count-1 on several goroutines, and returns the first error.
func inParallel(workers, count int, work func(i int) error) error {
	var (
		next  atomic.Int64
		once  sync.Once
		first error
		group sync.WaitGroup
	)
	for range workers {
		group.Go(func() {
			for i := int(next.Add(1)) - 1; i < count; i = int(next.Add(1)) - 1 {
				if err := work(i); err != nil {
					once.Do(func() { first = err })
					next.Store(int64(count))
				}
			}
		})
	}
	group.Wait()
	return first
}
