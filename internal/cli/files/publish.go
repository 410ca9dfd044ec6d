package files

import (
	"cmp"
	"context"
	"crypto/rand"
	"encoding/hex"
	"errors"
	"fmt"
	"maps"
	"slices"
	"strings"
	"time"

	"github.com/meshkv/meshkv/client"
	"github.com/meshkv/meshkv/internal/base/usererr"
	"github.com/meshkv/meshkv/internal/base/wait"
	"github.com/meshkv/meshkv/internal/cli/files/plan"
)

const (
	// Lease is how long a staged push stays released after its pusher last renewed it.
	Lease = time.Minute
	// renewEvery leaves most of the lease for clock skew and replication.
	renewEvery = Lease / 4
	// pollEvery is how often a waiting pusher checks its deadlines and its chunks.
	pollEvery = 2 * time.Second
	// revertWait is how long the pusher of a withdrawn push waits for the hosts to revert.
	revertWait = 10 * time.Second
	// maxReasonBytes limits a reason in a record, which JSON may enlarge sixfold.
	maxReasonBytes = 2 << 10
)

// PublishOptions configure [Store.Publish].
type PublishOptions struct {
	// Wait is how long the hosts of a stage, or all hosts of a plain push, may take to apply
	// it, in addition to HealthyFor. With zero, a plain push does not wait for hosts.
	Wait time.Duration
	// Service must be healthy on each host of a stage, for HealthyFor. It may be empty.
	Service    string
	HealthyFor time.Duration
	// Retention defaults to plan.DefaultRetention.
	Retention plan.Retention
	// Progress receives messages for the user. It must not be nil.
	Progress func(line string)
}

// A Result describes a push that was published.
type Result struct {
	Push       plan.Push
	SentChunks int
	SentBytes  int64
	Applied    []string // the hosts that run the push
	Lost       []string // the hosts that became unreachable while a plain push waited for them
}

// A pusher publishes one draft.
type pusher struct {
	*Store
	draft *Draft
	opts  PublishOptions
	Result

	recorded      bool      // a write of the record has succeeded
	written       time.Time // when the record was last written
	pushes, hosts *client.Map
	changed       chan struct{}
}

// Publish uploads a draft, releases it to the hosts, and waits for them. If a stage fails, or
// ctx is done during one, Publish withdraws the push. It also collects garbage.
func (s *Store) Publish(ctx context.Context, d *Draft, o PublishOptions) (Result, error) {
	p := &pusher{Store: s, draft: d, opts: o, changed: make(chan struct{}, 1)}
	id := make([]byte, plan.IDDigits/2)
	rand.Read(id)
	p.Push = d.record
	p.Push.ID, p.Push.TimeMs = hex.EncodeToString(id), d.snap.Pushes.NextTimeMs(time.Now())

	if err := s.checkService(ctx, o.Service); err != nil {
		return p.Result, err
	}
	err := p.run(ctx)
	if p.refused(err) { // the node's hint names a single key
		text := fmt.Sprintf(`denied: nothing was published, because this client may not write to %s; grant that with "meshkv token NAME --write %[2]spushes/ --write %[2]schunks/"`,
			s.addr, s.addr.Keyspace+"/"+s.addr.prefix())
		err = &usererr.Error{Text: text, Cause: err}
	}
	return p.Result, err
}

// checkService fails if the catalog has no instance of a service, unless the name is empty.
func (s *Store) checkService(ctx context.Context, name string) error {
	if name == "" {
		return nil
	}
	ctx, cancel := context.WithTimeout(ctx, s.timeout)
	defer cancel()
	found, err := s.services.Instances(ctx, &client.ServiceQuery{Service: name})
	if err != nil {
		return fmt.Errorf("look up the service %s: %w", name, err)
	}
	if len(found.Instances) == 0 {
		text := fmt.Sprintf("nothing was published: the service %s is not registered, or this client lacks read permission on %s/%s", name, client.ServicesKeyspace, client.ServicePrefix(name))
		return &usererr.Error{Text: text, Cause: client.ErrNotFound}
	}
	return nil
}

// refused reports whether err is a denial that came before any host could see the push.
func (p *pusher) refused(err error) bool { return !p.recorded && errors.Is(err, client.ErrDenied) }

func (p *pusher) run(ctx context.Context) error {
	s, d, o := p.Store, p.draft, p.opts
	// Collect first, so that a push can succeed in a keyspace that garbage has filled.
	if err := s.collect(ctx, d.snap, cmp.Or(o.Retention, plan.DefaultRetention)); p.refused(err) {
		return err
	} else if err != nil {
		o.Progress("old pushes were not deleted: " + err.Error())
	}
	if err := p.upload(ctx); err != nil {
		return fmt.Errorf("upload: %w", err)
	}
	follow := &client.MapOptions{OnChange: func(client.MapChange) { wait.Notify(p.changed) }}
	p.pushes, p.hosts = client.NewMap(s.ks, s.addr.pushKey(""), follow), client.NewMap(s.ks, s.addr.hostsPrefix(), follow)
	defer p.pushes.Close()
	defer p.hosts.Close()

	if len(d.Rollout.Stages) == 0 {
		if err := p.write(ctx, plan.Complete); err != nil || o.Wait == 0 {
			return err
		}
		if err := p.await(ctx, d.online); err != nil {
			return fmt.Errorf("push %s was released to all hosts, but %w", p.Push.ID, err)
		}
	} else if err := p.runStages(ctx); err != nil {
		return err
	}
	p.Applied = slices.DeleteFunc(slices.Clone(d.online), func(name string) bool { return slices.Contains(p.Lost, name) })
	return nil
}

func (p *pusher) upload(ctx context.Context) error {
	stored, err := p.storedChunks(ctx)
	if err != nil {
		return err
	}
	send := maps.Clone(p.draft.content.chunks)
	for _, h := range p.draft.reusable {
		if _, ok := stored[h]; ok {
			delete(send, h)
		}
	}
	// Any other chunk is written even if it exists, because a write survives a concurrent delete.
	for h, data := range send {
		if err := p.put(ctx, p.addr.chunkKey(h), data, nil); err != nil {
			return err
		}
		p.SentChunks, p.SentBytes = p.SentChunks+1, p.SentBytes+int64(len(data))
	}
	return nil
}

// write stores the record with the given state. For a staged push, that renews the lease.
func (p *pusher) write(ctx context.Context, state plan.State) error {
	p.written = time.Now()
	p.Push.State, p.Push.LeaseEndMs = state, p.written.Add(Lease).UnixMilli()
	if p.Push.Revision++; state != plan.Staged {
		p.Push.Hosts, p.Push.LeaseEndMs = nil, 0
	}
	if err := p.put(ctx, p.addr.pushKey(p.Push.ID), p.Push.Encode(), &client.PutOptions{Durable: true}); err != nil {
		return fmt.Errorf("mark push %s as %s: %w", p.Push.ID, state, err)
	}
	p.recorded = true
	return nil
}

func (p *pusher) runStages(ctx context.Context) error {
	p.Push.Service, p.Push.HealthyMs = p.opts.Service, p.opts.HealthyFor.Milliseconds()
	for i, hosts := range p.draft.Rollout.Stages {
		p.opts.Progress(p.draft.Rollout.Describe(i))
		p.Push.Hosts = hosts
		err := p.write(ctx, plan.Staged)
		if p.refused(err) {
			return err
		}
		if err == nil {
			err = p.await(ctx, hosts)
		}
		if err != nil {
			return p.withdraw(ctx, fmt.Errorf("stage %d: %w", i+1, err))
		}
	}
	return p.write(ctx, plan.Complete)
}

// await returns nil as soon as all the named hosts run the push. It does not wait for a host that
// has become unreachable. A plain push records that host in p.Lost. A stage fails instead, because
// the push may have brought the host down.
func (p *pusher) await(ctx context.Context, names []string) error {
	limit := p.opts.Wait + p.opts.HealthyFor
	began := time.Now()
	poll := time.NewTicker(pollEvery)
	defer poll.Stop()
	for {
		now := time.Now()
		synced := wait.Closed(p.hosts.Synced()) // until then, every host appears to be offline
		history, _ := p.decodePushes(p.pushes.Range(""))
		progress := plan.Assess(p.Push.ID, names, p.decodeHosts(p.hosts.Range("")))
		successor, superseded := history.Successor(p.Push, now)
		_, stale := p.hosts.Stale()
		mayWiden := !stale || p.Push.State != plan.Staged // old reports may hide a failure
		var lost []plan.Host
		if synced {
			lost = slices.DeleteFunc(slices.Clone(progress.Pending), func(h plan.Host) bool { return h.Online })
		}
		switch {
		case len(progress.Failed) > 0:
			return describeFailures(progress.Failed)
		case p.Push.StateAt(now) == plan.Abandoned:
			return errors.New("its lease has expired, because this process was suspended")
		case superseded:
			return &usererr.Error{Text: fmt.Sprintf("the newer push %s from %s has replaced it", successor.ID, successor.Node), Cause: client.ErrConflict}
		case len(progress.Pending) == 0 && mayWiden:
			return nil
		case p.hosts.Err() != nil:
			return fmt.Errorf("the reports of the hosts cannot be read: %w", p.hosts.Err())
		case len(lost) > 0 && p.Push.State == plan.Staged:
			return describePending(lost, history, now.Sub(began).Round(time.Second))
		case len(lost) > 0 && len(lost) == len(progress.Pending):
			_, p.Lost = plan.SplitOnline(lost)
			return nil
		case now.Sub(began) >= limit:
			return describePending(progress.Pending, history, limit)
		case p.Push.State == plan.Staged && now.Sub(p.written) >= renewEvery:
			if err := p.write(ctx, plan.Staged); err != nil {
				return err
			}
		}
		select {
		case <-ctx.Done():
			return context.Cause(ctx)
		case <-p.changed:
		case <-poll.C:
			// A concurrent garbage collection may have deleted a chunk.
			if progress.AwaitsChunks(p.Push.ID) {
				if _, err := p.restore(ctx, p.draft.content.chunks); err != nil {
					return err
				}
			}
		}
	}
}

func describeFailures(hosts []plan.Host) error {
	var others []string
	for _, h := range hosts[1:] {
		others = append(others, h.Name)
	}
	if len(others) > 0 {
		return fmt.Errorf("it failed on %s: %s; it also failed on %s", hosts[0].Name, hosts[0].Reason, plan.ListNames(others))
	}
	return fmt.Errorf("it failed on %s: %s", hosts[0].Name, hosts[0].Reason)
}

func describePending(hosts []plan.Host, history plan.History, waited time.Duration) error {
	var names []string
	for _, h := range hosts {
		condition, _ := h.Describe(history, time.Now())
		names = append(names, fmt.Sprintf("%s (%s)", h.Name, condition))
	}
	if len(names) == 0 {
		names = []string{"the pusher's own node (unreachable)"}
	}
	return &usererr.Error{Text: fmt.Sprintf("there is no confirmation after %s from %s", waited, plan.ListNames(names)), Cause: client.ErrUnavailable}
}

// withdraw ends a staged push, and gives its hosts time to revert. It returns cause, with the outcome.
func (p *pusher) withdraw(ctx context.Context, cause error) error {
	p.Push.Reason = truncate(cause.Error())
	if err := p.write(context.WithoutCancel(ctx), plan.Withdrawn); err != nil {
		return fmt.Errorf("push %s stopped at %w; its hosts revert within %s, because it could not be withdrawn (%v)", p.Push.ID, cause, Lease, err)
	}
	ctx, cancel := context.WithTimeout(ctx, revertWait)
	defer cancel()
	for ctx.Err() == nil && slices.ContainsFunc(p.decodeHosts(p.hosts.Range("")), func(h plan.Host) bool { return h.Online && h.Live == p.Push.ID }) {
		select {
		case <-ctx.Done():
		case <-p.changed:
		}
	}
	return fmt.Errorf("push %s was withdrawn at %w", p.Push.ID, cause)
}

// truncate shortens a reason to maxReasonBytes of valid UTF-8.
func truncate(reason string) string {
	return strings.ToValidUTF8(strings.TrimSpace(reason[:min(len(reason), maxReasonBytes)]), "?")
}
