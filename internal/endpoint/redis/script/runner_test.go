package script

import (
	"context"
	"slices"
	"sync"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	"github.com/meshkv/meshkv/client"
	"github.com/meshkv/meshkv/internal/base/wait"
	"github.com/meshkv/meshkv/internal/endpoint/redis/lua"
	"github.com/meshkv/meshkv/internal/endpoint/redis/rediscmd"
	"github.com/meshkv/meshkv/internal/model/program"
)

const roundTrip = 10 * time.Millisecond

// A fakeClient serves a keyspace in which every key has the same value. Writes have no
// effect. A guard on a range fails unless a range is reserved, as if other clients wrote
// constantly.
type fakeClient struct {
	value       []byte
	onAuthorize func()

	mu            sync.Mutex // protects the fields below
	reservedUntil time.Time
	reserved      time.Duration // sum of the TTLs of all reservations of ranges
}

func (f *fakeClient) StrongCall(ctx context.Context, _ string, c *client.StrongCall) (client.StrongReply, error) {
	if wait.Sleep(ctx, roundTrip) != nil {
		return client.StrongReply{}, client.ErrTimeout
	}
	if err := c.Program.Check(); err != nil {
		return client.StrongReply{}, err
	}
	f.mu.Lock()
	defer f.mu.Unlock()
	if c.Kind == client.CallReserve && slices.ContainsFunc(c.Program.Steps, func(s program.Step) bool { return s.End != "" }) {
		ttl := time.Duration(c.TTL) * time.Millisecond
		f.reservedUntil, f.reserved = time.Now().Add(ttl), f.reserved+ttl
	}
	if time.Now().After(f.reservedUntil) && slices.ContainsFunc(c.Program.Guards, func(g program.Guard) bool { return g.End != "" }) {
		return client.StrongReply{Outcome: program.Outcome{Conflict: true}}, nil
	}
	out := program.Outcome{}
	for _, step := range c.Program.Steps {
		out.Results = append(out.Results, program.Result{Entries: []program.Entry{{Key: step.Key, Value: f.value}}})
	}
	return client.StrongReply{Revision: 1, Outcome: out}, nil
}

func (f *fakeClient) Authorize(context.Context, *client.Call) error {
	if f.onAuthorize != nil {
		f.onAuthorize()
	}
	return nil
}

func (f *fakeClient) Allows(context.Context, *client.Call) bool { return true }
func (f *fakeClient) Identity() string                          { return "" }

func command(t *testing.T, source string, keys ...[]byte) Command {
	script, err := lua.Compile(source)
	if err != nil {
		t.Error(err)
	}
	return Command{Script: script, Keys: keys}
}

func run(r *Runner, c Client, timeout time.Duration, commands ...Command) ([]rediscmd.Value, error) {
	ctx, cancel := context.WithTimeout(context.Background(), timeout)
	defer cancel()
	return r.Run(ctx, Request{Client: c, Commands: commands})
}

// subtest runs f in virtual time.
func subtest(t *testing.T, name string, f func(*testing.T)) {
	t.Run(name, func(t *testing.T) { synctest.Test(t, f) })
}

func TestScriptsInOneRequestShareLimits(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		replies, err := run(NewRunner(), &fakeClient{}, time.Minute, slices.Repeat([]Command{command(t, `return ("x"):rep(9e5)`)}, 80)...)
		size := 0
		for _, reply := range replies {
			size += len(reply.Bytes)
		}
		if err != nil || size == 0 || size > fullLimits.Memory {
			t.Errorf("the replies have %d bytes; error: %v", size, err)
		}
	})
}

func TestLoopOverRangeDelaysWritesBriefly(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		r, c := NewRunner(), &fakeClient{}
		if _, err := run(r, c, time.Minute, command(t, `return redis.call("DBSIZE")`)); err != nil {
			t.Error("a short script does not get its turn:", err)
		}
		c.reserved = 0
		_, err := run(r, c, 10*time.Second, command(t, `while true do redis.call("DBSIZE") end`))
		if err == nil || c.reserved > 2*minHold {
			t.Errorf("the script reserved the keyspace for %v; error: %v", c.reserved, err)
		}
	})
}

// Time in commands counts, except for the first read of a key while no other script waits.
func TestTimeLimitIncludesCommands(t *testing.T) {
	for name, c := range map[string]struct {
		source  string
		clients int
		stopped bool
	}{
		"repeated read":          {`redis.call("GET", "k") while true do redis.call("KEYS", "*") end`, 1, true},
		"many keys":              {`for i = 1, 1000 do redis.call("GET", i) end`, 1, false},
		"many keys, others wait": {`for i = 1, 1000 do redis.call("GET", i) end`, maxLongScripts + 1, true},
	} {
		subtest(t, name, func(t *testing.T) {
			r, f := NewRunner(), &fakeClient{reservedUntil: time.Now().Add(time.Hour)}
			var wg sync.WaitGroup
			defer wg.Wait()
			for range c.clients {
				wg.Go(func() {
					if _, err := run(r, f, time.Minute, command(t, c.source)); err != nil {
						t.Error(err)
					}
				})
			}
			time.Sleep(maxQuickWait + fullLimits.Time + 10*roundTrip)
			if stopped := r.Stopped() > 0; stopped != c.stopped {
				t.Errorf("a script was stopped: %v, want %v", stopped, c.stopped)
			}
		})
	}
}

// The second job leads a batch. Neither its deadline nor its invalid key may fail the third.
func TestJobDoesNotFailItsBatch(t *testing.T) {
	for name, second := range map[string]struct {
		source  string
		timeout time.Duration
	}{
		"deadline":    {`return 1`, roundTrip * 3 / 2},
		"invalid key": {`return redis.call("GET", ("k"):rep(20000))`, time.Minute},
	} {
		subtest(t, name, func(t *testing.T) {
			r, c, key := NewRunner(), &fakeClient{}, []byte("k")
			var wg sync.WaitGroup
			defer wg.Wait()
			wg.Go(func() { run(r, c, time.Minute, command(t, `return 1`, key)) })
			synctest.Wait()
			wg.Go(func() { run(r, c, second.timeout, command(t, second.source, key)) })
			synctest.Wait()
			if _, err := run(r, c, time.Minute, command(t, `return 1`, key)); err != nil {
				t.Error(err)
			}
		})
	}
}

func TestConcurrentScriptsAreBounded(t *testing.T) {
	for name, c := range map[string]struct {
		source string
		want   int
	}{
		"CPU":    {`redis.call("GET", "k")`, quickSlots()},
		"memory": {`for i = 1, 9 do redis.call("EXISTS", i) end redis.call("GET", "k")`, maxLongScripts},
	} {
		subtest(t, name, func(t *testing.T) {
			r, value, proceed := NewRunner(), make([]byte, 1<<20), make(chan struct{})
			var running atomic.Int64
			var wg sync.WaitGroup
			for range c.want + 3 {
				calls := 0
				f := &fakeClient{value: value, onAuthorize: func() {
					if calls++; name == "CPU" || calls == 10 { // the script stops in the middle of a command
						running.Add(1)
						<-proceed
					}
				}}
				wg.Go(func() {
					if _, err := run(r, f, time.Hour, command(t, c.source)); err != nil {
						t.Error(err)
					}
				})
			}
			time.Sleep(time.Minute)
			if got := int(running.Load()); got != c.want {
				t.Errorf("%d scripts run at once, want %d", got, c.want)
			}
			close(proceed)
			wg.Wait()
		})
	}
}
