//go:build integration

package ipam

import (
	"context"
	"encoding/binary"
	"fmt"
	"math/rand/v2"
	"net/netip"
	"strconv"
	"sync"
	"syscall"
	"testing"
	"time"

	"github.com/meshkv/meshkv/client"
	"github.com/meshkv/meshkv/examples/overlay"
	"github.com/meshkv/meshkv/internal/base/wait"
	"github.com/meshkv/meshkv/internal/testutil/agents"
)

const (
	allocators = 50
	kills      = 5
	ttl        = 3 * time.Second
	blockSize  = 256
	// waitTimeout bounds every wait. Only a failing test reaches it.
	waitTimeout = 50 * time.Second
)

// pool has fewer blocks than there are allocators, which forces contention.
var pool = netip.MustParsePrefix("10.99.0.0/19") // 32 blocks

// Fifty allocators compete for the /24s of a pool through three servers, while the
// keyspace's leader is killed and restarted five times. An allocator either releases
// its block or abandons it until the session expires. No block may have two holders at
// once, each block's allocation tokens must increase, and all blocks must be free at
// the end.
func TestAllocatorsRaceWhileLeadersDie(t *testing.T) {
	ctx, cancel := context.WithTimeout(t.Context(), 10*time.Minute) // only a hang reaches it
	defer cancel()
	servers := startServers(t)
	clients := make([]*client.Client, len(servers))
	for i, s := range servers {
		c, err := client.Dial(ctx, s.API, &client.DialOptions{MaxBackoff: 200 * time.Millisecond})
		if err != nil {
			t.Fatal(err)
		}
		defer c.Close()
		clients[i] = c
	}
	await(t, ctx, "the keyspace is created", func(ctx context.Context) error {
		return clients[0].CreateKeyspace(ctx, client.KeyspaceSpec{Name: overlay.IPAMKeyspace, Mode: "strong", Voters: 3})
	})

	reg := newRegistry()
	racing, stop := context.WithCancel(ctx)
	defer stop()
	var wg sync.WaitGroup
	for i := range allocators {
		wg.Go(func() {
			a := &allocator{name: fmt.Sprintf("a%d", i), reg: reg, rand: rand.New(rand.NewPCG(1, uint64(i)))}
			a.run(racing, t, servers[i%len(servers)].API)
		})
	}
	progress := func(what string) {
		const want = allocators / 2
		before, _, _, _ := reg.counts()
		await(t, ctx, what, func(context.Context) error {
			if uses, _, _, _ := reg.counts(); uses < before+want {
				return fmt.Errorf("%d blocks allocated, want %d", uses-before, want)
			}
			return nil
		})
	}
	progress("allocators work before the first kill")
	for kill := range kills {
		victim := -1
		await(t, ctx, "there is a leader", func(ctx context.Context) error {
			info, err := clients[kill%len(clients)].StrongInfo(ctx, overlay.IPAMKeyspace)
			for i, s := range servers {
				if s.Name == info.Leader {
					victim = i
					return nil
				}
			}
			return fmt.Errorf("leader %q: %w", info.Leader, err)
		})
		p := servers[victim].Process()
		if p.Kill(); p.State().Sys().(syscall.WaitStatus).Signal() != syscall.SIGKILL {
			t.Fatalf("%s exited before it was killed: %v", servers[victim].Name, p.State())
		}
		progress(fmt.Sprintf("allocators work without %s", servers[victim].Name))
		if err := servers[victim].Start(); err != nil {
			t.Fatal(err)
		}
		await(t, ctx, "the killed server is back", func(ctx context.Context) error {
			_, err := clients[victim].StrongInfo(ctx, overlay.IPAMKeyspace)
			return err
		})
		uses, _, _, _ := reg.counts()
		t.Logf("kill %d: %s; %d uses so far", kill+1, servers[victim].Name, uses)
	}
	stop()
	wg.Wait()

	ipam, err := clients[0].Strong(ctx, overlay.IPAMKeyspace)
	if err != nil {
		t.Fatal(err)
	}
	await(t, ctx, "all blocks are free again", func(ctx context.Context) error {
		left, err := (&overlay.IPAM{Strong: ipam}).Allocations(ctx)
		if err == nil && len(left) > 0 {
			err = fmt.Errorf("%d are still allocated, including %+v", len(left), left[0])
		}
		return err
	})
	for e, err := range ipam.List(ctx, "", nil) {
		t.Errorf("a claim is left: %s, %v", e.Key, err)
	}
	uses, reused, late, problems := reg.counts()
	for _, p := range problems {
		t.Error(p)
	}
	if reused < uses/2 {
		t.Errorf("of %d allocations only %d reused a block, so there was too little contention", uses, reused)
	}
	t.Logf("%d allocations, %d of them reused a block, %d arrived after their session expired", uses, reused, late)
}

// An allocator repeatedly allocates a block through one server and holds it briefly.
type allocator struct {
	name string
	reg  *registry
	rand *rand.Rand
}

// run allocates blocks until ctx is done. It retries after errors, which are expected
// while servers are being killed.
func (a *allocator) run(ctx context.Context, t *testing.T, api string) {
	var c *client.Client
	for c == nil {
		var err error
		if c, err = client.Dial(ctx, api, &client.DialOptions{MaxBackoff: 200 * time.Millisecond}); err != nil && wait.Sleep(ctx, 50*time.Millisecond) != nil {
			return
		}
	}
	defer c.Close()
	strong, err := c.Strong(ctx, overlay.IPAMKeyspace)
	if err != nil {
		t.Error(err)
		return
	}
	for ctx.Err() == nil {
		if a.rand.IntN(4) == 0 {
			err = a.abandon(ctx, c)
		} else {
			err = a.hold(ctx, strong)
		}
		if err != nil {
			wait.Sleep(ctx, a.randomDelay())
		}
	}
}

func (a *allocator) randomDelay() time.Duration {
	return time.Duration(a.rand.Int64N(int64(300 * time.Millisecond)))
}

// hold leases a block the way an overlay agent does, uses it briefly, and releases it.
func (a *allocator) hold(ctx context.Context, strong client.Strong) error {
	attempt, cancel := context.WithTimeout(ctx, 5*time.Second)
	defer cancel()
	ipam := overlay.IPAM{Strong: strong, Pool: pool, Node: a.name, TTL: ttl}
	lease, err := ipam.Take(attempt, overlay.Claim{})
	if err != nil {
		return err
	}
	first := lease.Prefix.Addr().As4()
	h := &allocation{first: uint64(binary.BigEndian.Uint32(first[:])), token: client.FencingToken(lease.Token), live: func() bool {
		return !wait.Closed(lease.Lost())
	}}
	if a.reg.use(h) {
		wait.Sleep(ctx, a.randomDelay())
		a.reg.release(h)
	}
	end, cancel := context.WithTimeout(context.WithoutCancel(ctx), ttl)
	defer cancel()
	return lease.End(end) // on error, the TTL frees the block
}

// abandon allocates a block and never releases it or renews its session. It uses raw
// calls, because the client library renews a session for as long as the client is open.
func (a *allocator) abandon(ctx context.Context, c *client.Client) error {
	const short = time.Second
	attempt, cancel := context.WithTimeout(ctx, 5*time.Second)
	defer cancel()
	sent := time.Now()
	grant, err := c.StrongCall(attempt, overlay.IPAMKeyspace, &client.StrongCall{Kind: client.CallGrant, TTL: short.Milliseconds()})
	if err != nil {
		return err
	}
	block, err := c.StrongCall(attempt, overlay.IPAMKeyspace, &client.StrongCall{
		Kind: client.CallAllocate, Name: "addresses", Size: blockSize, Align: blockSize, Session: grant.Session, Label: a.name,
	})
	if err != nil {
		return err
	}
	a.reg.use(&allocation{first: block.First, token: block.Token, live: deadline(sent, short)})
	return nil
}

// await retries f until it succeeds, and fails the test after waitTimeout.
func await(t *testing.T, ctx context.Context, what string, f func(context.Context) error) {
	t.Helper()
	err := agents.Await(ctx, waitTimeout, strconv.Quote(what), func(ctx context.Context) error {
		attempt, cancel := context.WithTimeout(ctx, 2*time.Second)
		defer cancel()
		return f(attempt)
	})
	if err != nil {
		t.Fatal(err)
	}
}
