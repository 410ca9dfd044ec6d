package redis_test

import (
	"bufio"
	"fmt"
	"io"
	"net"
	"strconv"
	"strings"
	"testing"
	"time"

	"github.com/meshkv/meshkv/internal/endpoint/redis"
	"github.com/meshkv/meshkv/internal/testutil/nodetest"
	"github.com/meshkv/meshkv/node"
)

// A wire is a raw connection. Unlike a client library, it shows every message that the
// server sends, in order.
type wire struct {
	t *testing.T
	net.Conn
	in *bufio.Reader
}

// openWire connects, and sends setup commands that must succeed.
func openWire(t *testing.T, addr address, setup ...string) *wire {
	t.Helper()
	conn, err := addr.connect(t.Context())
	if err != nil {
		t.Fatal(err)
	}
	t.Cleanup(func() { conn.Close() })
	w := &wire{t, conn, bufio.NewReader(conn)}
	for _, command := range setup {
		if got := w.do(command); strings.HasPrefix(got, "-") {
			t.Fatalf("%s: %s", command, got)
		}
	}
	return w
}

// do sends an inline command and returns the next message.
func (w *wire) do(command string) string {
	fmt.Fprintf(w, "%s\r\n", command)
	return w.read()
}

// expect sends commands, each of which is followed by its expected reply. An expectation
// that ends with "..." is a prefix.
func (w *wire) expect(commandsAndReplies ...string) {
	w.t.Helper()
	for s := commandsAndReplies; len(s) > 0; s = s[2:] {
		got := w.do(s[0])
		if want, prefix := strings.CutSuffix(s[1], "..."); got != want && !(prefix && strings.HasPrefix(got, want)) {
			w.t.Errorf("%s: got %q, want %q", s[0], got, s[1])
		}
	}
}

// receives checks the next message.
func (w *wire) receives(want string) {
	w.t.Helper()
	if got := w.read(); got != want {
		w.t.Errorf("got %q, want %q", got, want)
	}
}

// read returns the next message as text. An error reply starts with "-", and a push with
// ">". If the connection fails, or is silent for a minute, the text starts with "-closed"
// or "-silent".
func (w *wire) read() string {
	w.SetReadDeadline(time.Now().Add(time.Minute))
	line, err := w.in.ReadString('\n')
	if e, ok := err.(net.Error); ok && e.Timeout() {
		return "-silent"
	} else if err != nil {
		return "-closed"
	}
	line = strings.TrimSuffix(line, "\r\n")
	n, _ := strconv.Atoi(line[1:])
	switch kind := line[0]; {
	case kind == '+', kind == ':':
		return line[1:]
	case kind == '-', line == "*-1":
		return line
	case kind == '_', line == "$-1":
		return "nil"
	case kind == '$':
		b := make([]byte, n+2)
		if _, err := io.ReadFull(w.in, b); err != nil {
			return "-closed"
		}
		return string(b[:n])
	case kind == '%':
		n *= 2
	}
	items := make([]string, n)
	for i := range items {
		items[i] = w.read()
	}
	if line[0] == '>' {
		return ">" + fmt.Sprint(items)
	}
	return fmt.Sprint(items)
}

// formAgents starts a cluster in which database 0 is eventual and database 1 is declared
// strong. It returns the machines and the addresses of their Redis endpoints.
func formAgents(t *testing.T, cluster *nodetest.Cluster, shape nodetest.Shape) (machines []*nodetest.Machine, addrs []address) {
	t.Helper()
	o := redis.Options{Strong: [16]bool{1: true}}
	shape.Configure = func(cfg *node.Config) { cfg.StrongKeyspaces = o.StrongKeyspaces() }
	machines = cluster.Form(shape)
	for _, m := range machines {
		addrs = append(addrs, serve(t, m, o))
	}
	return machines, addrs
}
