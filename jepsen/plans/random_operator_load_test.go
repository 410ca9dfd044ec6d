package plans

import (
	"context"
	"fmt"
	"maps"
	"math/rand/v2"
	"slices"
	"sync"
	"time"

	"github.com/meshkv/meshkv/client"
	"github.com/meshkv/meshkv/internal/testutil/operator"
)

const (
	// Writers pause for minPace after an action of the operator, and then back off to
	// maxPace. That concentrates the load, and its CPU cost, where the cluster changes.
	minPace = 2 * time.Millisecond
	maxPace = time.Second

	requestTimeout = time.Second
	lockTTL        = 5 * time.Second
)

// A clientLoad is a set of clients that send requests to random nodes, and report the
// successful ones to an oracle. It is safe for concurrent use.
type clientLoad struct {
	oracle  *operator.Oracle
	cancel  context.CancelFunc
	clients sync.WaitGroup

	mu        sync.Mutex // protects the fields below
	nodes     map[string]*client.Client
	keyspaces []string // names of the strong keyspaces
	lastKey   int
	random    *rand.Rand
	nextBurst chan struct{} // closed and replaced by burst
}

func newClientLoad(oracle *operator.Oracle, random *rand.Rand) *clientLoad {
	return &clientLoad{oracle: oracle, random: random, cancel: func() {}, nodes: make(map[string]*client.Client), nextBurst: make(chan struct{})}
}

// start starts a strong writer, an eventual writer and two contenders for one lock.
func (l *clientLoad) start() {
	var ctx context.Context
	ctx, l.cancel = context.WithCancel(context.Background())
	for _, request := range []func(context.Context){l.writeStrong, l.writeEventual, l.holdLock, l.holdLock} {
		l.clients.Go(func() { l.repeat(ctx, request) })
	}
}

func (l *clientLoad) stop() {
	l.cancel()
	l.clients.Wait()
}

// setNode sets the connection to a node, or removes the node if c is nil.
func (l *clientLoad) setNode(name string, c *client.Client) {
	l.mu.Lock()
	defer l.mu.Unlock()
	if l.nodes[name] = c; c == nil {
		delete(l.nodes, name)
	}
}

func (l *clientLoad) setKeyspaces(strong []string) {
	l.mu.Lock()
	defer l.mu.Unlock()
	l.keyspaces = slices.Clone(strong)
}

// burst makes the clients send requests now, and at their highest rate.
func (l *clientLoad) burst() {
	l.mu.Lock()
	defer l.mu.Unlock()
	close(l.nextBurst)
	l.nextBurst = make(chan struct{})
}

func (l *clientLoad) repeat(ctx context.Context, request func(context.Context)) {
	for pace := minPace; ctx.Err() == nil; pace = min(3*pace, maxPace) {
		l.mu.Lock()
		burst := l.nextBurst
		l.mu.Unlock()
		request(ctx)
		select {
		case <-time.After(pace):
		case <-burst:
			pace = minPace
		case <-ctx.Done():
		}
	}
}

// pick returns a random node and a random strong keyspace. c is nil if there is no node.
func (l *clientLoad) pick() (node string, c *client.Client, keyspace string) {
	l.mu.Lock()
	defer l.mu.Unlock()
	if len(l.nodes) == 0 {
		return "", nil, ""
	}
	node = slices.Sorted(maps.Keys(l.nodes))[l.random.IntN(len(l.nodes))]
	return node, l.nodes[node], l.keyspaces[l.random.IntN(len(l.keyspaces))]
}

func (l *clientLoad) intN(n int) int {
	l.mu.Lock()
	defer l.mu.Unlock()
	return l.random.IntN(n)
}

// The clients ignore errors: a failed write promises nothing. The checks after each
// step notice a cluster that stays unavailable.

func (l *clientLoad) writeStrong(ctx context.Context) {
	if node, c, keyspace := l.pick(); c != nil {
		_ = l.write(ctx, node, c, keyspace, operator.Strong)
	}
}

func (l *clientLoad) writeEventual(ctx context.Context) {
	if node, c, _ := l.pick(); c != nil {
		_ = l.write(ctx, node, c, eventualSpace, []operator.Concern{operator.Local, operator.Quorum}[l.intN(2)])
	}
}

// write puts a new key.
func (l *clientLoad) write(ctx context.Context, node string, c *client.Client, keyspace string, concern operator.Concern) error {
	ctx, cancel := context.WithTimeout(ctx, requestTimeout)
	defer cancel()
	l.mu.Lock()
	l.lastKey++
	key := fmt.Sprint("k", l.lastKey)
	l.mu.Unlock()
	var options client.PutOptions
	switch concern {
	case operator.Quorum:
		options.Acks, options.Durable = client.AcksQuorum, true
	case operator.Strong:
		options.IfAbsent = true // fails if the node mistakes the keyspace for an eventual one
	}
	start := time.Now()
	ks, err := c.Keyspace(ctx, keyspace)
	if err != nil {
		return err
	}
	version, err := ks.Put(ctx, key, []byte(node), &options)
	if err != nil {
		return err
	}
	call := operator.Call{Keyspace: keyspace, Node: node, Start: start, End: time.Now()}
	l.oracle.Acknowledge(operator.Write{Call: call, Key: key, Concern: concern, Revision: version.Seq})
	return nil
}

func (l *clientLoad) holdLock(ctx context.Context) {
	if node, c, _ := l.pick(); c != nil {
		l.lock(ctx, node, c, mainSpace, time.Duration(1000+l.intN(3000))*time.Millisecond)
	}
}

// lock waits up to lockTTL for the keyspace's lock, and holds it for d or until it is lost.
func (l *clientLoad) lock(ctx context.Context, node string, c *client.Client, keyspace string, d time.Duration) {
	start := time.Now()
	waiting, cancel := context.WithTimeout(ctx, lockTTL)
	defer cancel()
	ks, err := c.Strong(waiting, keyspace)
	if err != nil {
		return
	}
	held, err := ks.Lock(waiting, "lock", &client.LockOptions{TTL: lockTTL})
	if err != nil {
		return
	}
	select {
	case <-held.Lost(): // before the grant arrived, so the client never acts as the holder
	default:
		call := operator.Call{Keyspace: keyspace, Node: node, Start: start, End: time.Now()}
		release := l.oracle.Acquire(operator.Grant{Call: call, Lock: "lock", Token: uint64(held.Token())})
		select {
		case <-held.Lost():
		case <-time.After(d):
		case <-ctx.Done():
		}
		release()
	}
	unlocking, cancel := context.WithTimeout(context.WithoutCancel(ctx), requestTimeout)
	defer cancel()
	_ = held.Unlock(unlocking) // otherwise its session expires
}
