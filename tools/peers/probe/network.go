package main

import (
	"context"
	"net"
	"os"
	"strconv"
	"sync"
	"time"
)

// A blocked connection takes all of this time. The test asks again if the sides disagree.
const (
	connectionTimeout = time.Second
	lookupTimeout     = 5 * time.Second
)

// Target is a port of any of some hosts. With a Resolver, only that one is asked for their names.
type Target struct {
	Hosts    []string
	Port     int
	Protocol string
	Resolver string
}

// listen responds with the service's name, on its own port and on the next one.
func listen() {
	name, first := []byte(os.Getenv("PROBE")), must(strconv.Atoi(os.Getenv("PROBE_PORT")))
	for _, port := range []int{first + 1, first} {
		address := ":" + strconv.Itoa(port)
		packets, streams := must(net.ListenPacket("udp4", address)), must(net.Listen("tcp", address))
		go func() {
			for {
				if _, client, err := packets.ReadFrom(make([]byte, 1)); err == nil {
					packets.WriteTo(name, client)
				}
			}
		}()
		go func() {
			for {
				if stream, err := streams.Accept(); err == nil {
					stream.Write(name)
					stream.Close()
				}
			}
		}()
	}
}

func addTargets(facts Facts, targets map[string]Target) {
	var group sync.WaitGroup
	var lock sync.Mutex
	for name, target := range targets {
		group.Go(func() {
			result := reach(target)
			lock.Lock()
			defer lock.Unlock()
			facts[name] = result
		})
	}
	group.Wait()
}

// reach returns the name of who responds, or what has failed.
func reach(target Target) string {
	addresses := resolve(target)
	if len(addresses) == 0 {
		return "no address"
	}
	responses := make(chan string, len(addresses))
	for _, address := range addresses {
		go func() { responses <- call(target.Protocol, &net.TCPAddr{IP: address, Port: target.Port}) }()
	}
	for range addresses {
		if response := <-responses; response != "" {
			return response
		}
	}
	return "no connection"
}

func resolve(target Target) []net.IP {
	resolver := &net.Resolver{PreferGo: true}
	if target.Resolver != "" {
		resolver.Dial = func(_ context.Context, protocol, _ string) (net.Conn, error) {
			return net.Dial(protocol, target.Resolver+":53")
		}
	}
	limit, cancel := context.WithTimeout(context.Background(), lookupTimeout)
	defer cancel()
	var addresses []net.IP
	for _, host := range target.Hosts {
		found, _ := resolver.LookupIP(limit, "ip4", host)
		addresses = append(addresses, found...)
	}
	return addresses
}

func call(protocol string, address net.Addr) string {
	stream, err := net.DialTimeout(protocol, address.String(), connectionTimeout)
	if err != nil {
		return ""
	}
	defer stream.Close()
	stream.SetDeadline(time.Now().Add(connectionTimeout))
	if protocol == "udp" {
		stream.Write([]byte("?"))
	}
	response := make([]byte, 100)
	size, _ := stream.Read(response)
	return string(response[:size])
}
