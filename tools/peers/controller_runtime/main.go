// Command envtest-start starts and stops one envtest environment, and prints the seconds that
// each took. Its module also builds controller-runtime's own suites.
package main

import (
	"fmt"
	"log"
	"time"

	"sigs.k8s.io/controller-runtime/pkg/envtest"

	// Only to keep the dependencies of their suites in go.mod.
	_ "sigs.k8s.io/controller-runtime/pkg/cache"
	_ "sigs.k8s.io/controller-runtime/pkg/controller/controllerutil"
)

func main() {
	environment := &envtest.Environment{}
	begun := time.Now()
	if _, err := environment.Start(); err != nil {
		log.Fatal(err)
	}
	started := time.Now()
	if err := environment.Stop(); err != nil {
		log.Fatal(err)
	}
	fmt.Println(started.Sub(begun).Seconds(), time.Since(started).Seconds())
}
