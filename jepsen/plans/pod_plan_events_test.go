package plans

import (
	"fmt"
	"slices"
	"time"

	"github.com/meshkv/meshkv/internal/base/wait"
	"github.com/meshkv/meshkv/internal/testutil/nodetest"
	"github.com/meshkv/meshkv/internal/testutil/operator"
	"github.com/meshkv/meshkv/internal/testutil/testnet"
)

const (
	gracePeriod  = 30 * time.Second       // between SIGTERM and SIGKILL
	teardownTime = 100 * time.Millisecond // for which a deleted pod keeps its address after the exit
)

// A pod is a name and an address, at which one replica runs at a time.
type pod struct {
	name    string
	replica *replica // the latest
	crashed bool
	omitted bool          // the orchestrator has given the pod up, although it runs
	removed chan struct{} // nil until the pod is deleted, and closed once it is gone
}

func (p *pod) deleted() bool { return p.removed != nil }

func (r *podRun) apply(step operator.Step) {
	r.collect()
	duration := time.Duration(step.Target) * time.Millisecond
	switch step.Procedure {
	case operator.Crash:
		for _, p := range r.selected(step) {
			if step.Has(operator.Silent) {
				p.replica.host.Unplug()
			}
			p.replica.Kill()
			p.crashed = true
		}
	case operator.RestartPods:
		r.restartCrashed()
	case operator.Delete:
		for _, p := range r.selected(step) {
			r.delete(p)
		}
	case operator.Scale:
		r.scale = step.Target
		r.reconcile(step)
	case operator.Reconcile:
		r.reconcile(step)
	case operator.Pause:
		for _, p := range r.selected(step) {
			p.replica.host.Pause()
		}
	case operator.Resume:
		r.resume()
	case operator.Partition:
		var hosts []string
		for _, p := range r.selected(step) {
			hosts = append(hosts, p.replica.host.Name())
		}
		r.net.Isolate(hosts...)
	case operator.Heal:
		r.net.Heal()
	case operator.Lag:
		r.seeds.SetLag(duration)
	case operator.Latency:
		r.net.SetDelay(testnet.Route{}, nodetest.Latency+duration)
	case operator.Omit:
		for _, p := range r.selected(step) {
			r.history.PermitSplit()
			r.seeds.Remove(p.replica.host)
			p.omitted = true
		}
	case operator.Wait:
		nodetest.Settle(duration)
	case operator.Settle:
		r.settle()
	default:
		r.t.Fatalf("step %v is not a pod event", step)
	}
}

// endFaults lets all pods run, reach each other and appear in the seeds. It adds pods if there are too few.
func (r *podRun) endFaults() {
	r.notef("END OF FAULTS")
	r.net.Heal()
	r.resume()
	r.restartCrashed()
	count := 0
	for _, p := range r.pods {
		if p.deleted() {
			continue
		}
		count++
		if p.omitted {
			r.seeds.Add(p.replica.host)
			p.omitted = false
		}
	}
	r.scale = max(r.scale, r.plan.Expect, count)
	r.reconcile(operator.Step{})
}

func (r *podRun) resume() {
	for _, p := range r.pods {
		p.replica.host.Resume()
	}
}

func (r *podRun) restartCrashed() {
	for _, p := range r.pods {
		if !p.crashed || p.deleted() {
			continue
		}
		old := p.replica.host
		p.replica, p.crashed = r.startReplica(p.name, old.Successor(old.Name())), false
		if !p.omitted {
			r.seeds.Add(p.replica.host)
		}
		r.seeds.Remove(old)
	}
}

// reconcile removes the crashed pods, and then starts or deletes pods to match the scale.
func (r *podRun) reconcile(step operator.Step) {
	var counted []*pod
	for _, p := range r.pods {
		switch {
		case p.deleted():
		case p.crashed:
			p.removed = make(chan struct{})
			r.remove(p)
		case !p.omitted:
			counted = append(counted, p)
		}
	}
	r.collect()
	for range r.scale - len(counted) {
		r.addPod(step)
	}
	if step.Has(operator.Oldest) {
		slices.Reverse(counted)
	}
	for _, p := range counted[min(r.scale, len(counted)):] {
		r.delete(p)
	}
}

func (r *podRun) addPod(step operator.Step) {
	r.named++
	name, hostName := fmt.Sprint("p", r.named), fmt.Sprint("host-", r.named)
	if step.Has(operator.SameName) && len(r.freeNames) > 0 {
		name, r.freeNames = r.freeNames[0], r.freeNames[1:]
	}
	var host *testnet.Host
	if last := len(r.freeHosts) - 1; last >= 0 && step.Has(operator.Reuse) { // in the opposite order, so that names change their addresses
		host, r.freeHosts = r.freeHosts[last].Successor(hostName), r.freeHosts[:last]
	} else {
		host = r.net.Host(hostName)
	}
	r.seeds.Add(host)
	r.pods = append(r.pods, &pod{name: name, replica: r.startReplica(name, host)})
}

// delete stops a pod in the background.
func (r *podRun) delete(p *pod) {
	if p.deleted() {
		return
	}
	r.notef("%s receives SIGTERM", p.replica.id)
	p.removed = make(chan struct{})
	p.replica.Terminate()
	go func() {
		select {
		case <-p.replica.Done():
		case <-time.After(gracePeriod):
		}
		p.replica.Kill()
		time.Sleep(teardownTime)
		r.remove(p)
	}()
}

// remove releases the address of a pod whose replica has exited. Any goroutine may call it.
func (r *podRun) remove(p *pod) {
	p.replica.host.Unplug()
	r.seeds.Remove(p.replica.host)
	r.notef("%s is removed", p.replica.id)
	close(p.removed)
}

// collect forgets the removed pods, and makes their names and addresses available.
func (r *podRun) collect() {
	var kept []*pod
	for _, p := range r.pods {
		if p.deleted() && wait.Closed(p.removed) {
			r.freeHosts = append(r.freeHosts, p.replica.host)
			r.freeNames = append(r.freeNames, p.name)
		} else {
			kept = append(kept, p)
		}
	}
	r.pods = kept
}

// destroy kills all replicas, and waits for their goroutines.
func (r *podRun) destroy() {
	for _, replica := range r.replicas {
		replica.Kill()
	}
	for _, replica := range r.replicas {
		_ = replica.Wait() // fails, since the network is gone
	}
}
