package fleettest

import (
	"context"
	"errors"
	"fmt"
	"math/rand/v2"
	"slices"
	"sync"
	"testing"
	"time"

	"github.com/meshkv/meshkv/client"
	"github.com/meshkv/meshkv/internal/base/wait"
	"github.com/meshkv/meshkv/internal/testutil/nodetest"
	"github.com/meshkv/meshkv/internal/testutil/tier"
)

const (
	contenders   = 50
	leasedBlocks = 32 // fewer than contenders, which forces contention
	leasedSize   = 256
)

// Fifty clients compete for the blocks of a pool through three servers, while the leader
// crashes and restarts repeatedly. A client either releases its block or abandons it until
// its lease session expires. No block may have two holders at once, each block's allocation
// tokens must increase, and all blocks must be free at the end.
func TestAllocatorsRaceWhileLeadersDie(t *testing.T) {
	t.Parallel()
	nodetest.Run(t, func(t *testing.T, c *nodetest.Cluster) {
		servers := c.Form(nodetest.Shape{Servers: 3})
		c.CreateStrong("ipam", 3)
		admin := c.Dial(nil, servers...)
		ipam := valueOf(admin.Strong(t.Context(), "ipam"))
		if err := ipam.Allocator("blocks").Define(t.Context(), 0, leasedBlocks*leasedSize-1); err != nil {
			t.Fatal(err)
		}

		ledger := &blockLedger{t: t, latest: make(map[uint64]blockHolder)}
		var wg sync.WaitGroup
		defer wg.Wait()
		racing, stop := context.WithCancel(t.Context())
		defer stop()
		for i := range contenders {
			conn := c.Dial(&client.DialOptions{MaxBackoff: 200 * time.Millisecond}, servers[i%len(servers)])
			a := &contender{conn, valueOf(conn.Strong(racing, "ipam")), ledger, rand.New(rand.NewPCG(1, uint64(i)))}
			wg.Go(func() { a.run(racing) })
		}
		progress := func(when string) {
			t.Helper()
			before, _ := ledger.counts()
			took := nodetest.Await(t, "blocks are allocated "+when, func() bool {
				uses, _ := ledger.counts()
				return uses >= before+contenders/2
			})
			if took > time.Minute/2 {
				t.Errorf("%d allocations took %v %s", contenders/2, took, when)
			}
		}
		progress("before the first crash")
		for range tier.Short(2, 5) {
			nodetest.AwaitVoters(t, "ipam", 3, servers...)
			name := valueOf(admin.StrongInfo(t.Context(), "ipam")).Leader
			leader := servers[slices.IndexFunc(servers, func(m *nodetest.Machine) bool { return m.Name() == name })]
			leader.Crash()
			progress("without " + name)
			leader.Start()
		}
		nodetest.AwaitVoters(t, "ipam", 3, servers...)
		stop()
		wg.Wait()

		nodetest.Settle(time.Minute / 2)
		if left, err := ipam.Allocator("blocks").List(t.Context()); err != nil || len(left) > 0 {
			t.Errorf("blocks are still allocated: %+v, %v", left, err)
		}
		for e, err := range ipam.List(t.Context(), "", nil) {
			t.Errorf("a claim is left: %s, %v", e.Key, err)
		}
		uses, reused := ledger.counts()
		if reused < uses/2 {
			t.Errorf("of %d allocations only %d reused a block, so there was too little contention", uses, reused)
		}
		t.Logf("%d allocations, %d of which reused a block", uses, reused)
	})
}

// A contender repeatedly allocates a block through one server.
type contender struct {
	conn   *client.Client
	ipam   client.Strong
	ledger *blockLedger
	rand   *rand.Rand
}

// run allocates blocks until ctx is done. Errors are expected while servers crash.
func (a *contender) run(ctx context.Context) {
	for ctx.Err() == nil {
		attempt, cancel := context.WithTimeout(ctx, 5*time.Second)
		allocate := a.hold
		if a.rand.IntN(4) == 0 {
			allocate = a.abandon
		}
		if allocate(attempt) != nil {
			a.pause(ctx)
		}
		cancel()
	}
}

func (a *contender) pause(ctx context.Context) {
	wait.Sleep(ctx, time.Duration(a.rand.Int64N(int64(300*time.Millisecond))))
}

func (a *contender) allocate(ctx context.Context, session client.SessionID) (client.Allocation, error) {
	return a.ipam.Allocator("blocks").Allocate(ctx, &client.AllocateOptions{Size: leasedSize, Align: leasedSize, Session: session})
}

// hold leases a block, claims it with a key, uses it briefly, and releases both.
func (a *contender) hold(ctx context.Context) (err error) {
	session, err := a.ipam.NewSession(ctx, &client.SessionOptions{TTL: 3 * time.Second})
	if err != nil {
		return err
	}
	released := make(chan struct{})
	defer func() {
		close(released)
		end, cancel := context.WithTimeout(context.WithoutCancel(ctx), session.TTL())
		defer cancel()
		err = errors.Join(err, session.Close(end)) // on error, the TTL frees the block
	}()
	block, err := a.allocate(ctx, session.ID())
	if err != nil {
		return err
	}
	a.ledger.use(block, func() bool { return !wait.Closed(released) && !wait.Closed(session.Lost()) })
	if _, err := a.ipam.Put(ctx, fmt.Sprint(block.First), nil, &client.PutOptions{Session: session.ID()}); err != nil {
		return err
	}
	a.pause(ctx)
	return nil
}

// abandon allocates a block, and neither releases it nor renews its lease session. It needs
// a raw call, because a client.Session renews itself for as long as the client is open.
func (a *contender) abandon(ctx context.Context) error {
	const ttl = time.Second
	expires := time.Now().Add(ttl - ttl/1000)
	grant, err := a.conn.StrongCall(ctx, "ipam", &client.StrongCall{Kind: client.CallGrant, TTL: ttl.Milliseconds()})
	if err != nil {
		return err
	}
	block, err := a.allocate(ctx, grant.Session)
	if err == nil {
		a.ledger.use(block, func() bool { return time.Now().Before(expires) })
	}
	return err
}

// A blockLedger observes every use of every block.
type blockLedger struct {
	t *testing.T

	mu           sync.Mutex // protects the fields below
	latest       map[uint64]blockHolder
	uses, reused int
}

type blockHolder struct {
	token client.FencingToken
	// live reports whether the client still believes that it holds the block. It turns false
	// no later than the servers free the block.
	live func() bool
}

// use records and checks a new holder, unless its lease session has expired already.
func (l *blockLedger) use(block client.Allocation, live func() bool) {
	l.mu.Lock()
	defer l.mu.Unlock()
	if !live() {
		return
	}
	if before, used := l.latest[block.First]; used {
		l.reused++
		if before.live() {
			l.t.Errorf("block %d is held under allocation tokens %d and %d at once", block.First, before.token, block.Token)
		}
		if block.Token <= before.token {
			l.t.Errorf("block %d got allocation token %d after %d", block.First, block.Token, before.token)
		}
	}
	l.latest[block.First] = blockHolder{block.Token, live}
	l.uses++
}

func (l *blockLedger) counts() (uses, reused int) {
	l.mu.Lock()
	defer l.mu.Unlock()
	return l.uses, l.reused
}
