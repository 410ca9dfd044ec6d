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
	// HealthyFor is how long DraftOptions.Service must be healthy on each host of a stage.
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
	Drained    []string // the hosts that were taken out of their stages for maintenance
}

// A pusher publishes one draft.
type pusher struct {
	*Store
	draft *Draft
	opts  PublishOptions
	Result

	remaining     []string  // the hosts that the push still counts on, in the order of the stages
	recorded      bool      // a write of the record has succeeded
	written       time.Time // when the record was last written
	pushes, hosts *client.Map
	changed       chan struct{}
}

// Publish uploads a draft, releases it to the hosts, and waits for them. If a stage fails, or
// ctx is done during one, Publish withdraws the push. It also collects garbage.
func (s *Store) Publish(ctx context.Context, d *Draft, o PublishOptions) (Result, error) {
	p := &pusher{Store: s, draft: d, opts: o, remaining: slices.Clone(d.online), changed: make(chan struct{}, 1)}
	p.Push = d.record
	p.Push.ID, p.Push.TimeMs = newID(), d.snap.Pushes.NextTimeMs(time.Now())

	if err := s.checkService(ctx, d.opts.Service); err != nil {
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

func newID() string {
	id := make([]byte, plan.IDDigits/2)
	rand.Read(id)
	return hex.EncodeToString(id)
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
	if p.draft.Unchanged {
		p.Push, p.recorded = p.draft.snap.Pushes.Current()
	} else if err := p.collectAndUpload(ctx); err != nil {
		return err
	}
	follow := &client.MapOptions{OnChange: func(client.MapChange) { wait.Notify(p.changed) }}
	p.pushes, p.hosts = client.NewMap(p.ks, p.addr.pushKey(""), follow), client.NewMap(p.ks, p.addr.hostsPrefix(), follow)
	defer p.pushes.Close()
	defer p.hosts.Close()
	if len(p.draft.Rollout.Stages) > 0 {
		return p.runStages(ctx)
	}
	if !p.draft.Unchanged {
		if err := p.write(ctx, plan.Complete); err != nil {
			return err
		}
	}
	if p.opts.Wait == 0 {
		return nil
	}
	if err := cmp.Or(p.rejectedOnce(), p.runStage(ctx, len(p.remaining))); err != nil {
		return fmt.Errorf("push %s was released to all hosts, but %w", p.Push.ID, err)
	}
	return nil
}

// rejectedOnce fails if the push has failed in a run of "sync --once", for which no push waits.
func (p *pusher) rejectedOnce() error {
	failed := slices.DeleteFunc(slices.Clone(p.draft.snap.Hosts), func(h plan.Host) bool { return !h.Once || !h.Failed || h.Skipped != p.Push.ID })
	if len(failed) == 0 {
		return nil
	}
	return rejectedError{describeFailures(failed)}
}

// collectAndUpload collects first, so that a push can succeed in a keyspace that garbage has filled.
func (p *pusher) collectAndUpload(ctx context.Context) error {
	if _, err := p.collect(ctx, p.draft.snap, cmp.Or(p.opts.Retention, plan.DefaultRetention), nil); p.refused(err) {
		return err
	} else if err != nil {
		p.opts.Progress("old pushes were not deleted: " + err.Error())
	}
	if err := p.upload(ctx); err != nil {
		return fmt.Errorf("upload: %w", err)
	}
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
	if err := p.putPush(ctx, p.Push); err != nil {
		return fmt.Errorf("mark push %s as %s: %w", p.Push.ID, state, err)
	}
	p.recorded = true
	return nil
}
