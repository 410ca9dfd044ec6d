//go:build linux

package main

import (
	"encoding/binary"
	"errors"
	"fmt"
	"net"
	"sync"
	"sync/atomic"
	"time"

	"github.com/miekg/dns"

	"github.com/meshkv/meshkv/compat/consul/internal/testbed"
)

// dnsRate measures how many A queries one agent answers per second, for a service with
// three instances.
func dnsRate(c *testbed.Cluster) (func() ([]figure, error), error) {
	const instances, clients = 3, 16
	for _, n := range c.Nodes[:instances] {
		if err := n.Client.Agent().ServiceRegister(instance("web", "web")); err != nil {
			return nil, err
		}
	}
	if _, err := awaitPassing(c.Nodes[reader], "web", instances, 0); err != nil {
		return nil, err
	}
	query, err := new(dns.Msg).SetQuestion("web.service.consul.", dns.TypeA).Pack()
	return func() ([]figure, error) {
		var (
			answered atomic.Int64
			wg       sync.WaitGroup
		)
		errs, end := make([]error, clients), time.Now().Add(*window)
		for i := range clients {
			wg.Go(func() { errs[i] = queryUntil(end, c.Nodes[reader].DNS(), query, instances, &answered) })
		}
		wg.Wait()
		return []figure{{"DNS queries per second", float64(answered.Load()) / window.Seconds()}}, errors.Join(errs...)
	}, err
}

// queryUntil sends one query at a time until end. Every reply must have the given number
// of answers.
func queryUntil(end time.Time, addr string, query []byte, answers uint16, answered *atomic.Int64) error {
	conn, err := net.Dial("udp", addr)
	if err != nil {
		return err
	}
	defer conn.Close()
	if err := conn.SetDeadline(end.Add(10 * time.Second)); err != nil {
		return err
	}
	reply := make([]byte, dns.MinMsgSize)
	for time.Now().Before(end) {
		if _, err := conn.Write(query); err != nil {
			return err
		}
		if _, err := conn.Read(reply); err != nil {
			return err
		}
		if got := binary.BigEndian.Uint16(reply[6:]); got != answers { // ANCOUNT; RFC 1035 §4.1.1
			return fmt.Errorf("a reply has %d answers, want %d", got, answers)
		}
		answered.Add(1)
	}
	return nil
}
