package containernet

import (
	"bytes"
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"path/filepath"
	"reflect"
	"time"

	"github.com/meshkv/meshkv/client"
	"github.com/meshkv/meshkv/internal/base/durable"
	"github.com/meshkv/meshkv/internal/base/oldmessage"
	"github.com/meshkv/meshkv/internal/base/wait"
	"github.com/meshkv/meshkv/internal/format/reply"
	"github.com/meshkv/meshkv/internal/model/protocol"
	"github.com/meshkv/meshkv/trust"
)

// trustInterval is how often a host with WireGuard asks its agent for revocations.
const trustInterval = 200 * time.Millisecond

// A view is what a host knows of the others.
type view struct {
	admitted []Host // by the roster; may include this host
	records  []Host // all valid records; nil unless current
	// current means that the view comes from the agent. Otherwise it is that of the previous run.
	current bool
}

// refresh updates the roster from the agent's records. It stops the daemon, and returns
// false, if another host has superseded this one.
func (d *daemon) refresh() (v view, ok bool) {
	d.rosterMu.Lock()
	defer d.rosterMu.Unlock()
	defer func() { d.noteAdmitted(v) }()
	self := d.self()
	// Until the first snapshot is complete, a missing record may still exist.
	if d.hosts == nil || self.WireGuard != nil && d.trustVersion == "" {
		return view{admitted: d.roster.stored(self)}, true
	}
	for e := range d.hosts.Range(hostPrefix) {
		if h, ok := decodeHost(e); ok {
			v.records = append(v.records, h)
		}
	}
	before := d.roster.Hosts
	rejected := d.roster.update(self, v.records)
	for name, err := range rejected {
		if err == errNoKey || oldmessage.SameText(d.rejected[name], err) {
			continue
		}
		d.Logger.Warn("rejected the record of a host", "peer", name, "err", err)
		if errors.Is(err, errDisputed) {
			wait.Notify(d.allocation)
		}
	}
	if d.rejected, v.admitted, v.current = rejected, d.roster.Hosts, true; !reflect.DeepEqual(before, v.admitted) {
		wait.Notify(d.saving)
	}
	h, superseded := successor(self, v.admitted)
	if superseded {
		d.stop(evictedBy(self, h))
	}
	return v, !superseded
}

// noteAdmitted passes the roster's hosts to the tasks of the named networks, and to the resolver.
func (d *daemon) noteAdmitted(v view) {
	hosts := v.admitted
	d.mu.Lock()
	defer d.mu.Unlock()
	if !reflect.DeepEqual(d.admitted, hosts) {
		if swarmClaimsDiffer(d.admitted, hosts, d.state.Host.Named.Networks) {
			wait.Notify(d.networks)
		}
		d.admitted = hosts
		d.updateOwners()
		wait.Notify(d.binding)
		wait.Notify(d.isolation)
	}
	if v.current && !wait.Closed(d.askers.ownersSynced) {
		close(d.askers.ownersSynced)
	}
}

// changeRoster calls change with the roster locked, and then wakes the tasks that use it.
func (d *daemon) changeRoster(change func()) {
	d.rosterMu.Lock()
	change()
	d.rosterMu.Unlock()
	d.wakeRouting()
}

func (d *daemon) wakeRouting() {
	wait.Notify(d.routes)
	wait.Notify(d.peers)
}

// saveRoster stores the roster whenever it has changed, until ctx is done.
func (d *daemon) saveRoster(ctx context.Context) {
	for {
		select {
		case <-d.saving:
		case <-ctx.Done():
			return
		}
		d.rosterMu.Lock()
		text, err := json.Marshal(d.roster)
		d.rosterMu.Unlock()
		if err == nil {
			err = durable.ReplaceFile(filepath.Join(d.Dir, rosterFile), text)
		}
		if d.report(ctx, "peers", err); err != nil {
			wait.Notify(d.saving)
			_ = wait.Sleep(ctx, repairInterval) // the loop checks ctx
		}
	}
}

// ask executes one of the operations that the agent answers with JSON.
func (d *daemon) ask(ctx context.Context, op client.Operation, key string, result any) error {
	r, err := d.Agent.Call(ctx, &client.Call{Op: op, Key: key})
	if err != nil && !temporary(err) {
		return fmt.Errorf("%w; WireGuard needs an agent of version 0.4 or later, and its Unix socket", err)
	} else if err != nil {
		return err
	}
	text, _ := r.Document.([]byte)
	return json.Unmarshal(text, result)
}

// followTrust passes the agent's CAs and revocations to the roster. With VXLAN, it only
// finds out whether the agent could support WireGuard.
func (d *daemon) followTrust(ctx context.Context) error {
	version, needed := d.trustVersion, d.self().WireGuard != nil // only this task writes the field
	if version != "" && !needed {
		return nil
	}
	var t reply.Trust
	err := d.ask(ctx, client.OpVerifier, version, &t)
	if needed && err != nil && !temporary(err) && ctx.Err() == nil {
		d.stop(fmt.Errorf("read the revocations: %w", err))
	}
	if err == nil && t.Version != version {
		d.changeRoster(func() { d.trustVersion = t.Version; d.roster.setVerifier(t.Verifier) })
		wait.Notify(d.announcement) // the agent may have a new certificate
	}
	return err
}

// A signature is the attestation of one statement, with the certificate of one trust version.
type signature struct {
	statement, version string
	trust.Attestation
}

// sign makes s the signature of the statement, unless it is already.
func (d *daemon) sign(ctx context.Context, s *signature, statement, version string) error {
	if s.statement == statement && s.version == version {
		return nil
	}
	next := signature{statement: statement, version: version}
	if statement != "" {
		if err := d.ask(ctx, client.OpAttest, statement, &next.Attestation); err != nil {
			return err
		}
	}
	*s = next
	return nil
}

// announce writes the host's record unless the stored one is up to date.
func (d *daemon) announce(ctx context.Context) error {
	if _, ok := d.refresh(); !ok {
		return nil
	}
	d.rosterMu.Lock()
	version := d.trustVersion
	d.rosterMu.Unlock()
	self := d.self()
	if version != "" {
		self.Level = protocol.NetSurveys // which needs no more of the agent than WireGuard does
	}
	if self.WireGuard != nil {
		if self.WireGuard.Links == nil || version == "" {
			return nil // announcing no links before they are known would reroute the peers
		}
		if err := errors.Join(d.sign(ctx, &d.signature, self.statement(), version), d.sign(ctx, &d.extension, self.extension(), version)); err != nil {
			return err
		}
		self.Attestation, self.ExtensionSignature = d.signature.Attestation, d.extension.Signature
	}
	value, err := json.Marshal(self)
	if e, _ := d.hosts.Get(hostPrefix + self.Name); err != nil || bytes.Equal(e.Value, value) {
		return err
	}
	if err = d.redefineLost(ctx, self); err == nil {
		d.announced.Store(&value)
		_, err = d.ks.Put(ctx, hostPrefix+self.Name, value, nil)
	}
	switch {
	case err == nil:
		d.rejectionLogged = false
	case temporary(err) || ctx.Err() != nil:
	case errors.Is(err, client.ErrDenied):
		d.stop(fmt.Errorf("announce the subnet: %w", err))
	default: // a full disk or a frozen keyspace must not stop DNS
		wait.Notify(d.writeRejected)
		if !d.rejectionLogged { // the text changes with the free space
			d.rejectionLogged = true
			d.Logger.Warn("the agent rejects the record of this host; retrying", "err", err)
		}
	}
	return err
}
