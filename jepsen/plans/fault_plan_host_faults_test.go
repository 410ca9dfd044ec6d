//go:build linux

package plans

import (
	"fmt"
	"runtime"
	"slices"
	"time"

	"github.com/meshkv/meshkv/internal/testutil/nodetest"
	"github.com/meshkv/meshkv/internal/testutil/operator"
)

// The kinds of fault that trouble one host, besides hungDisk.
const (
	lowDisk      = "low-disk"
	fullDisk     = "full-disk"
	memoryLimit  = "memory-limit"
	wrongClock   = "wrong-clock"
	otherSetting = "other-setting" // a setting differs that need not be the same everywhere
	wrongSetting = "wrong-setting" // a setting differs on which all nodes must agree
	comeAndGo    = "come-and-go"   // agents join and disappear
)

var hostFaults = []string{lowDisk, fullDisk, memoryLimit, wrongClock, otherSetting, wrongSetting, comeAndGo}

// longFault is the duration of a fault with operator.Long. A node counts as cut off after 30 s.
const longFault = 45 * time.Second

// The flags with which a node differs from the others.
var (
	otherSettings = []string{"--durability=fsync", "--strong-history=30m", "--reap-after=1h", "--dns-ttl=5s", "--log-level=warn"}
	wrongSettings = []string{"--consul-keyspace=other", "--etcd-keyspace=other", "--redis-keyspace=other", "--datacenter=dc2", "--redis-strong=2"}
)

// injectHostFault starts a fault of hostFaults, and returns the part of its cure that any goroutine may run.
func (r *faultRun) injectHostFault(f *fault) (undo func()) {
	s, n := f.step, f.victims[0]
	switch s.Kind {
	case lowDisk, fullDisk:
		disk := n.disk()
		disk.SetFree(map[string]int64{lowDisk: 38 << 20, fullDisk: 0}[s.Kind])
		r.restartIfAsked(s, n)
		return func() {
			n.diskFreed.Store(time.Now().UnixNano())
			disk.SetFree(nodetest.DiskSize)
		}
	case memoryLimit:
		ballast := make([]byte, 64<<20) // all nodes share the process, whose memory must exceed the lowest limit
		runtime.GC()
		n.memoryFull.Store(true)
		r.reconfigure(n, `max-memory = "64MiB"`)
		r.restartIfAsked(s, n)
		f.finish = func() {
			r.reconfigure(n, `max-memory = "none"`)
			n.memoryFull.Store(false)
			runtime.KeepAlive(ballast)
		}
	case wrongClock:
		r.clockWasWrong = true
		skew := []time.Duration{2 * time.Hour, 10 * time.Second, -2 * time.Hour, 5 * time.Minute, -10 * time.Second}[s.Target%5]
		r.setClock(n, skew, skew > 0 && !s.Has(operator.Restart))
		f.finish = func() { r.correctClock(n) }
	case otherSetting, wrongSetting:
		usual, settings := n.flags, map[string][]string{otherSetting: otherSettings, wrongSetting: wrongSettings}[s.Kind]
		r.restartWith(n, append(slices.Clone(usual), settings[s.Target%len(settings)]))
		n.misconfigured = s.Kind == wrongSetting
		f.finish = func() {
			r.restartWith(n, usual)
			n.misconfigured = false
		}
	case comeAndGo:
		r.visit(s)
		f.finish = r.settle // doctor advises to remove the lost members
	}
	return func() {}
}

func (r *faultRun) restartIfAsked(s operator.Step, n *managedNode) {
	if s.Has(operator.Restart) {
		r.work()
		r.crash(n)
		r.start(n)
	}
}

// crash kills nodes. They may lose acknowledged writes only if a disk is faulty.
func (r *faultRun) crash(nodes ...*managedNode) {
	if r.anyDiskFaulty() {
		r.allowLoss()
		r.crashedOnFaultyDisk = true
	}
	r.historyAtRisk = true
	r.kill(nodes...)
}

func (r *faultRun) anyDiskFaulty() bool {
	return slices.ContainsFunc(r.nodes, func(n *managedNode) bool { return n.diskFull() || n.disk().Hung() })
}

// reconfigure replaces the configuration file of a running node.
func (r *faultRun) reconfigure(n *managedNode, text string) {
	r.writeFile(r.configFile(n), text)
	r.require(r.run(n, "reload"))
}

func (r *faultRun) restartWith(n *managedNode, flags []string) {
	r.stop(n)
	n.flags = flags
	r.start(n)
}

// visit lets three agents join, serve the features' clients, and go: by leaving, by crashing, and as
// a disposable node that crashes.
func (r *faultRun) visit(s operator.Step) {
	for i := range 3 {
		n := r.addNode(false)
		way := (s.Target + i) % 3
		n.flags = append(n.flags, fmt.Sprint("--disposable=", way == 2))
		r.issueJoinToken(n, r.contact())
		r.start(n)
		r.awaitReady(n)
		r.checkFeaturesWork()
		if way > 0 || !r.leave(n) {
			r.terminate(n)
			r.removeNode(n)
		}
	}
}

// endure is like suffer, for a fault that only the test's goroutine ends. No other fault
// overlaps it, so the test knows which nodes reach each other.
func (r *faultRun) endure(s operator.Step, d time.Duration) {
	r.awaitRecovery()
	r.verifyFeatures()
	f := r.inject(s, r.victims(s, func(*managedNode) bool { return true }), false)
	r.lasting = f
	r.extendFaults(24 * time.Hour)
	if s.Has(operator.Long) {
		d = longFault
		r.askDoctors(d-doctorTimeout-time.Second, []*fault{f}, time.Now().Add(d), nil)
	}
	r.work()
	time.Sleep(d)
	switch {
	case slices.Contains([]string{lowDisk, fullDisk, hungDisk, memoryLimit, otherSetting}, s.Kind):
		r.checkCurrent(r.nodes)
	case d == longFault && slices.Contains([]string{killOne, killMinority, killServers, "split", "cut", "no-tcp-one", wrongClock, wrongSetting}, s.Kind):
		r.checkCurrent(r.shuffled(s, f.victims...))
	}
	if d == longFault && s.Kind == "cut" && len(r.nodes) > 1 {
		r.checkCutOff(f.victims[0])
	}
	if !s.Has(operator.Overlap) {
		r.endLastingFault()
	}
}

// endLastingFault ends the fault that endure has left in place, if any.
func (r *faultRun) endLastingFault() {
	if f := r.lasting; f != nil {
		r.lasting, r.faultsEnd = nil, time.Now()
		r.restart(f)
		r.extendFaults(0)
	}
}
