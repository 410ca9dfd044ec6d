//go:build integration

package commands

import (
	"bufio"
	"context"
	"fmt"
	"io"
	"net"
	"net/http"
	"strings"
	"syscall"
	"testing"
	"time"

	"github.com/miekg/dns"
	pb "go.etcd.io/etcd/api/v3/etcdserverpb"
	"google.golang.org/grpc"
	"google.golang.org/grpc/credentials/insecure"
)

// An agent serves every endpoint on a real port, and stops gracefully while clients are
// connected. Each endpoint shares its data with the CLI, which uses the native protocol.
func TestEndpointsOfAgentProcess(t *testing.T) {
	t.Parallel()
	const anyPort = "127.0.0.1:0"
	a := startAgentProcess(t, "host-1", "--server", "--bootstrap-servers", "host-1",
		"--etcd", anyPort, "--redis", anyPort, "--consul", anyPort, "--dns", anyPort)
	cli := func(t *testing.T, args ...string) string {
		t.Helper()
		return strings.TrimSpace(must(t, append(args, "--addr", a.API, "--timeout", waitTimeout.String())...))
	}
	wantValue := func(t *testing.T, key, want string) {
		t.Helper()
		if got := cli(t, "get", key); got != want {
			t.Errorf("get %s: got %q, want %q", key, got, want)
		}
	}

	t.Run("HTTP", func(t *testing.T) {
		requestBody(t, "PUT", "http://"+a.API+"/v1/kv/net/a", "from HTTP")
		wantValue(t, "net/a", "from HTTP")
	})
	t.Run("web UI", func(t *testing.T) {
		if page := requestBody(t, "GET", cli(t, "ui"), ""); !strings.Contains(page, "<title>meshkv") {
			t.Errorf("got the page %q", page)
		}
	})
	t.Run("Redis", func(t *testing.T) {
		conn := dialTCP(t, a.Redis)
		fmt.Fprint(conn, "SET a \"from Redis\"\r\n")
		if got, err := bufio.NewReader(conn).ReadString('\n'); got != "+OK\r\n" {
			t.Fatalf("SET: got %q, %v", got, err)
		}
		wantValue(t, "redis/a", "from Redis")
	})
	t.Run("etcd", func(t *testing.T) {
		cli(t, "put", "etcd/a", "from the CLI")
		conn, err := grpc.NewClient("passthrough:///"+a.Etcd, grpc.WithTransportCredentials(insecure.NewCredentials()))
		if err != nil {
			t.Fatal(err)
		}
		defer conn.Close()
		ctx, cancel := context.WithTimeout(t.Context(), waitTimeout)
		defer cancel()
		r, err := pb.NewKVClient(conn).Put(ctx, &pb.PutRequest{Key: []byte("a"), Value: []byte("from etcd"), PrevKv: true})
		if prev := r.GetPrevKv(); prev == nil || string(prev.Value) != "from the CLI" {
			t.Fatalf("put: got %v, %v", r, err)
		}
		wantValue(t, "etcd/a", "from etcd")
	})
	t.Run("Consul", func(t *testing.T) {
		requestBody(t, "PUT", "http://"+a.Consul+"/v1/agent/service/register", `{"Name":"web","Port":8080}`)
		if got := cli(t, "service", "ls", "web", "-o", "raw"); got != "127.0.0.1:8080" {
			t.Errorf("service ls: got %q", got)
		}
	})
	t.Run("DNS", func(t *testing.T) {
		cli(t, "service", "register", "db", "--port", "5432")
		for _, network := range []string{"udp", "tcp"} {
			resolver := dns.Client{Net: network, Timeout: waitTimeout}
			reply, _, err := resolver.Exchange(new(dns.Msg).SetQuestion("db.service.consul.", dns.TypeSRV), a.DNS)
			if err != nil || len(reply.Answer) != 1 || !strings.Contains(reply.Answer[0].String(), " 5432 host-1.node.") {
				t.Errorf("SRV over %s: got %v, %v", network, reply, err)
			}
		}
	})

	for _, addr := range []string{a.API, a.Etcd, a.Redis, a.Consul, a.DNS} {
		dialTCP(t, addr)
	}
	if r := a.stopWith(syscall.SIGTERM); r.code != codeOK {
		t.Errorf("SIGTERM: code %d", r.code)
	}
}

// dialTCP opens a connection that is closed when the test ends.
func dialTCP(t *testing.T, addr string) net.Conn {
	t.Helper()
	conn, err := net.Dial("tcp", addr)
	if err != nil {
		t.Fatal(err)
	}
	t.Cleanup(func() { conn.Close() })
	conn.SetDeadline(time.Now().Add(waitTimeout))
	return conn
}

// requestBody sends an HTTP request that has to succeed, and returns the response body.
func requestBody(t *testing.T, method, url, body string) string {
	t.Helper()
	request, err := http.NewRequestWithContext(t.Context(), method, url, strings.NewReader(body))
	if err != nil {
		t.Fatal(err)
	}
	resp, err := (&http.Client{Timeout: waitTimeout}).Do(request)
	if err != nil {
		t.Fatal(err)
	}
	defer resp.Body.Close()
	text, err := io.ReadAll(resp.Body)
	if err != nil || resp.StatusCode >= http.StatusMultipleChoices {
		t.Fatalf("%s %s: %s, %v: %s", method, url, resp.Status, err, text)
	}
	return string(text)
}
