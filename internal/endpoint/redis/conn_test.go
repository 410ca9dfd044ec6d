package redis

import (
	"bufio"
	"bytes"
	"errors"
	"fmt"
	"runtime"
	"strconv"
	"strings"
	"testing"
	"testing/synctest"
	"weak"

	"github.com/meshkv/meshkv/client"
)

func TestNextCommand(t *testing.T) {
	for _, c := range []struct {
		name, in string
		want     []string // nil if the command is incomplete
		left     string
		broken   bool
	}{
		{"whole", "*2\r\n$3\r\nGET\r\n$1\r\na\r\n", []string{"GET", "a"}, "", false},
		{"two", "*1\r\n$4\r\nPING\r\n*1\r\n", []string{"PING"}, "*1\r\n", false},
		{"by hand", "GET  'a b'\r\n", []string{"GET", "a b"}, "", false},
		{"not complete", "*2\r\n$3\r\nGET\r\n$5\r\na", nil, "*2\r\n$3\r\nGET\r\n$5\r\na", false},
		{"empty", "*0\r\n", []string{}, "", false},
		{"negative length", "*1\r\n$-2\r\n", nil, "", true},
		{"far negative length", "*2\r\n$3\r\nGET\r\n$-13\r\n", nil, "", true},
		{"negative number of words", "*-1\r\n", []string{}, "", false},
		{"no length", "*1\r\nGET\r\n", nil, "", true},
		{"absurd length", "*1\r\n$99999999999\r\n", nil, "", true},
		{"absurd number of words", "*99999999999\r\n", nil, "", true},
		{"endless length", "*1\r\n$" + strings.Repeat("0", 30), nil, "", true},
		{"longer than announced", "*1\r\n$1\r\nab\r\n", nil, "", true},
		{"half a line break", "*1\r", nil, "*1\r", false},
		{"hex escapes", `SET k "caf\xc3\xA9\xzz"` + "\r\n", []string{"SET", "k", "caféxzz"}, "", false},
		{"other escapes", `"\n\r\t\b\a\\\"\q"` + "\n", []string{"\n\r\t\b\a\\\"q"}, "", false},
		{"single quotes", `'c:\new\'s' "" a"b c"` + "\r\n", []string{`c:\new's`, "", "ab c"}, "", false},
		{"open quote", "GET \"a\r\n", nil, "", true},
		{"text after a quote", "GET 'a'b\r\n", nil, "", true},
	} {
		args, left, err := nextCommand([]byte(c.in), nil)
		if broken := errors.As(err, new(protocolError)); broken != c.broken {
			t.Errorf("%s: got error %v, want one: %v", c.name, err, c.broken)
			continue
		} else if broken {
			continue
		}
		if string(left) != c.left || len(args) != len(c.want) {
			t.Errorf("%s: got %q and %q left, want %q and %q", c.name, args, left, c.want, c.left)
			continue
		}
		for i := range args {
			if string(args[i]) != c.want[i] {
				t.Errorf("%s: got %q, want %q", c.name, args, c.want)
			}
		}
	}
}

// An idle connection must not keep a keyspace in memory, because the keyspace may have
// been removed.
func TestIdleConnection(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		node := &fakeNode{&fullKeyspace{keys: make(map[string]string)}}
		keyspace := weak.Make(node.keyspace.(*fullKeyspace))
		near := connect(t, newFakeServer(t, node))
		answers := bufio.NewReader(near)
		for _, step := range []struct{ command, want string }{{"SET a 1", "+OK"}, {"GET a", "$1"}, {"", "1"}} {
			if step.command != "" {
				fmt.Fprintf(near, "%s\r\n", step.command)
			}
			if got, err := answers.ReadString('\n'); err != nil || strings.TrimSpace(got) != step.want {
				t.Errorf("%s: got %q and %v, want %s", step.command, got, err, step.want)
			}
			synctest.Wait()
		}
		node.keyspace = nil
		if runtime.GC(); keyspace.Value() != nil {
			t.Error("the idle connection keeps the keyspace in memory")
		}
	})
}

// For any input, nextCommand makes progress or returns an error, and never returns more
// bytes than it was given.
func FuzzNextCommand(f *testing.F) {
	f.Add([]byte("*2\r\n$3\r\nGET\r\n$1\r\na\r\n"))
	f.Add([]byte("*1\r\n$-2\r\n"))
	f.Add([]byte("SET a \"b\\\"\"\r\n"))
	f.Fuzz(func(t *testing.T, b []byte) {
		for rest := b; len(rest) > 0; {
			args, left, err := nextCommand(rest, nil)
			if err != nil || len(left) == len(rest) {
				return
			}
			if !bytes.HasSuffix(rest, left) {
				t.Fatalf("got %q left of %q", left, rest)
			}
			size := 0
			for _, a := range args {
				size += len(a)
			}
			if size > len(rest)-len(left) {
				t.Fatalf("got %d bytes of words out of %q", size, rest)
			}
			rest = left
		}
	})
}

func TestUnknownOutcomeReply(t *testing.T) {
	var c conn
	c.replyErr(fmt.Errorf("%w: %w: %w", client.ErrUnknownOutcome, client.ErrUnknownOutcome, client.ErrNoQuorum))
	if got, want := string(c.out.b), fmt.Sprintf("-ERR outcome unknown: %v\r\n", client.ErrNoQuorum); got != want {
		t.Errorf("got %q, want %q", got, want)
	}
}

func TestCursors(t *testing.T) {
	var c cursors
	first := c.put("place")
	if got, err := c.get([]byte(strconv.FormatUint(first, 10))); err != nil || got != "place" {
		t.Errorf("got %q and %v, want the position", got, err)
	}
	for range maxCursors {
		c.put("later")
	}
	if len(c.positions) > maxCursors || len(c.order) > maxCursors {
		t.Errorf("got %d cursors, want at most %d", len(c.positions), maxCursors)
	}
	if _, err := c.get([]byte(strconv.FormatUint(first, 10))); err == nil {
		t.Error("an evicted cursor was accepted")
	}
}
