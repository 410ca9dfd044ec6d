package plans

import (
	"context"
	"fmt"
	"io"
	"log/slog"
	"os"
	"path/filepath"
	"slices"
	"sync/atomic"
	"testing"
	"time"

	"github.com/meshkv/meshkv/client"
	"github.com/meshkv/meshkv/internal/base/wait"
	"github.com/meshkv/meshkv/internal/testutil/operator"
	"github.com/meshkv/meshkv/internal/testutil/testnet"
	"github.com/meshkv/meshkv/node"
	"github.com/meshkv/meshkv/trust"
)

const (
	seedsName     = "app"
	podElection   = "leader"
	podKeys       = "writes/"
	writeInterval = 500 * time.Millisecond
)

// A replica is one process of an application that follows the recipe for identical replicas.
// Its leader makes fenced writes.
type replica struct {
	*testnet.Process
	id   string // the node's name, and a number that is unique in the run
	host *testnet.Host
	run  *podRun
	node atomic.Pointer[node.Node] // nil until it has started
}

func (r *podRun) startReplica(name string, host *testnet.Host) *replica {
	p := &replica{id: fmt.Sprint(name, "#", len(r.replicas)+1), host: host, run: r}
	r.replicas = append(r.replicas, p)
	r.notef("%s starts at %v", p.id, host.IP())
	cfg := node.Config{
		Name: name, Cluster: "app", Authority: r.authority, Join: []string{seedsName + ":7950"},
		BootstrapExpect: r.plan.Expect, SelfHeal: true, OnStrongLoss: p.onLoss, StrongKeyspaces: []string{mainSpace},
		Network: host, Bind: host.Addr(7950), Fsync: func(*os.File) error { return nil },
		Logger: slog.New(slog.NewTextHandler(replicaLog{p, &r.log}, nil)),
	}
	assigned := make(chan struct{})
	defer close(assigned)
	p.Process = host.Go(func(ctx context.Context) error {
		<-assigned
		err := node.Run(ctx, cfg, p.main)
		p.notef("exits: %v", err)
		return err
	})
	return p
}

func (p *replica) running() bool { return !wait.Closed(p.Done()) }

// notef adds a line to the timeline, unless the replica was killed.
func (p *replica) notef(format string, args ...any) {
	if p.running() {
		p.run.notef("%s %s", p.id, fmt.Sprintf(format, args...))
	}
}

// A replicaLog marks the lines of a replica's log, and drops those that follow a kill.
type replicaLog struct {
	replica *replica
	to      io.Writer
}

func (l replicaLog) Write(line []byte) (int, error) {
	if l.replica.running() {
		fmt.Fprintf(l.to, "%s %s", l.replica.id, line)
	}
	return len(line), nil
}

func (p *replica) main(ctx context.Context, n *node.Node) error {
	p.node.Store(n)
	data, err := n.Strong(ctx, mainSpace)
	if err != nil {
		return err
	}
	return client.RunAsLeader(ctx, data, podElection, nil, func(ctx context.Context, token client.FencingToken) error {
		p.lead(ctx, data, token)
		return nil
	})
}

// lead writes until the term ends. It ignores failed writes, so that only the lease ends the term.
func (p *replica) lead(ctx context.Context, data client.Strong, token client.FencingToken) {
	if ctx.Err() != nil {
		return
	}
	p.notef("leads with token %d", token)
	defer p.notef("no longer leads")
	p.run.history.Elected(operator.Term{Process: p.id, Token: uint64(token), Valid: func() bool { return ctx.Err() == nil }})
	fenced := &client.PutOptions{Guard: client.LockToken{Lock: podElection, Token: token}}
	for i := 0; ctx.Err() == nil; i++ {
		write := operator.FencedWrite{Process: p.id, Key: fmt.Sprintf("%s%s/%d/%d", podKeys, p.id, token, i), Start: time.Now()}
		writing, cancel := context.WithTimeout(ctx, operator.MaxWriteTime)
		_, err := data.Put(writing, write.Key, nil, fenced)
		cancel()
		if err == nil && p.running() {
			p.run.history.Wrote(write)
		}
		_ = wait.Sleep(ctx, writeInterval) // the loop checks ctx
		p.host.AwaitCPU()
	}
}

func (p *replica) onLoss(loss node.StrongLoss) {
	p.notef("is notified of a loss in %q: %s", loss.Keyspaces, loss.Cause)
	covered := loss.Keyspaces == nil || slices.Contains(loss.Keyspaces, mainSpace)
	if covered && p.running() {
		p.run.history.Told(p.id, time.Now())
	}
}

func (p *replica) notReady() []string {
	if n := p.node.Load(); n != nil {
		return n.NotReady()
	}
	return []string{"the node has not started"}
}

// readKeys returns the keys with a prefix, by a linearizable read.
func (p *replica) readKeys(ctx context.Context, prefix string) (map[string]bool, error) {
	ctx, cancel := context.WithTimeout(ctx, 2*time.Second)
	defer cancel()
	data, err := p.node.Load().Strong(ctx, mainSpace)
	if err != nil {
		return nil, err
	}
	stored := make(map[string]bool)
	for e, err := range data.List(ctx, prefix, nil) {
		if err != nil {
			return nil, err
		}
		stored[e.Key] = true
	}
	return stored, nil
}

// writeAuthority creates a CA, and returns the path of its file.
func writeAuthority(t *testing.T) string {
	ca, err := trust.NewAuthority(1, time.Now())
	if err != nil {
		t.Fatal(err)
	}
	pem, err := ca.Encode()
	if err != nil {
		t.Fatal(err)
	}
	path := filepath.Join(t.TempDir(), "authority.pem")
	if err := os.WriteFile(path, pem, 0o600); err != nil {
		t.Fatal(err)
	}
	return path
}
