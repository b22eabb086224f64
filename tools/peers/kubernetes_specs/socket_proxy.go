// Command socket-proxy stands in for the proxy mode of Kubernetes' hostpathplugin.
//
// The specs of dynamic resource allocation run their driver in the test's process. This program
// gives it a Unix socket on a node: it joins each connection to that socket with the next one that
// the test forwards to a TCP port.
package main

import (
	"flag"
	"io"
	"log"
	"net"
	"os"
	"strings"
)

func main() {
	endpoint := flag.String("endpoint", "", "the path of the Unix socket")
	proxyEndpoint := flag.String("proxy-endpoint", "", "tcp://:PORT")
	flag.Int("v", 0, "ignored")
	flag.Parse()
	_ = os.Remove(*endpoint)
	drivers := must(net.Listen("tcp", strings.TrimPrefix(*proxyEndpoint, "tcp://")))
	clients := must(net.Listen("unix", *endpoint))
	for {
		client := must(clients.Accept())
		driver := must(drivers.Accept())
		go forward(client, driver)
		go forward(driver, client)
	}
}

func forward(to, from net.Conn) {
	_, _ = io.Copy(to, from)
	_ = to.Close()
}

func must[T any](value T, err error) T {
	if err != nil {
		log.Fatal(err)
	}
	return value
}
