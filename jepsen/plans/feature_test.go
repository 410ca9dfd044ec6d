//go:build linux

package plans

import (
	"context"
	"fmt"
	"maps"
	"regexp"
	"slices"
	"sync"
	"time"

	"github.com/meshkv/meshkv/internal/testutil/nodetest"
	"github.com/meshkv/meshkv/internal/testutil/operator"
)

// The keyspaces that features share.
const (
	appSpace    = "app"    // eventual; also Redis's database 0
	stateSpace  = "app-1"  // strong; also Redis's database 1, and the keyspace of Consul's and etcd's clients
	configSpace = "config" // eventual: the pushed files, and the moved Consul prefix
	typedSpace  = "typed"  // eventual, with a schema and limits
)

// staticKey is the key of each feature that its clients write only while it is missing. In addition,
// the client at each node keeps writing a key with the node's name.
const staticKey = "static"

// deleteInterval is the number of a client's writes in which it deletes its key once.
const deleteInterval = 4

// A feature is a workload that uses a part of the product as an application would, and is judged
// by what that application sees. Unlike a workloadJob, it has a model that follows the operator's
// mistakes and repairs. All functions are optional.
type feature struct {
	name             string
	keyspace, prefix string // where its records are, as the operator addresses them

	setUp func()
	// runHost is the feature's process on one machine. It returns when ctx is done.
	runHost func(ctx context.Context, h *host)

	// A feature with keys has put and get, which may be called concurrently. Their keys lack the prefix.
	put, touch func(ctx context.Context, n *managedNode, key, value string) error // touch changes the record, but not what get returns
	remove     func(ctx context.Context, n *managedNode, key string) error
	get        func(ctx context.Context, n *managedNode, key string) (string, error)
	// newValue returns the value of a write. By default, it is uniqueValue.
	newValue func(serial int) string
	record   recordKind
	single   bool // the only key is staticKey, and one client writes it

	// A feature without keys has act and judge. The nodes in connected reach each other.
	act   func(ctx context.Context, h *host)
	judge func(ctx context.Context, at *host, connected []*managedNode) error
	// judgeCutOff checks a host whose node has reached no other node for longFault.
	judgeCutOff func(at *host) error
	// audit compares what the product reports about the feature with the truth, while no fault lasts.
	audit func(ctx context.Context) error
	// rewritten is called when a command may have changed the feature's records.
	rewritten func()

	model   map[string]*operator.Register // by key
	inScope bool                          // a command has acted on the feature since it was last verified
}

// A recordKind says how commands treat the records of a feature.
type recordKind int

const (
	plainRecord      recordKind = iota // a key with a plain value
	typedRecord                        // any other key that all repairs restore
	unexportedRecord                   // a key that exports omit
	lockRecord                         // a key that no repair may overwrite or delete
	pushRecord                         // keys whose effect outlasts their deletion
	settingRecord                      // only a backup that wins restores it
	blockRecord                        // a pool's block, which only a backup restores, and no repair frees
)

// newFeatures returns all features. It only captures r.
func newFeatures(r *faultRun) []*feature {
	return slices.Concat(r.keyFeatures(), r.dataTypeFeatures(), r.endpointFeatures(),
		[]*feature{r.discovery(), r.bridge(), r.pushes(), r.networks(), r.cronJobs(), r.leaders(), r.owners(), r.watchedMaps(), r.sharedElements()})
}

// uniqueValue returns a value that a search of a disk does not find by chance. See findValue.
func uniqueValue(serial int) string { return fmt.Sprintf("v%06d-unique-value", serial) }

var uniqueValuePattern = regexp.MustCompile(`v\d{6}-unique-value`)

func constantValue(value string) func(int) string { return func(int) string { return value } }

// path returns a key as KS/KEY.
func (f *feature) path(key string) string { return f.keyspace + "/" + f.prefix + key }

func (f *feature) keys() []string { return slices.Sorted(maps.Keys(f.model)) }

// enterScope records that a command may have changed the feature's records.
func (f *feature) enterScope() {
	f.inScope = true
	if f.rewritten != nil {
		f.rewritten()
	}
}

// feature returns the plan's feature with that name, or nil.
func (r *faultRun) feature(name string) *feature {
	for _, f := range r.features {
		if f.name == name {
			return f
		}
	}
	return nil
}

// selectFeatures picks the plan's features. It must precede the start of the first node.
func (r *faultRun) selectFeatures() {
	for _, f := range newFeatures(r) {
		if slices.Contains(r.plan.Workloads, f.name) {
			f.model = make(map[string]*operator.Register)
			r.features = append(r.features, f)
		}
	}
}

// featureSpaces returns the eventual keyspaces of the plan's features.
func (r *faultRun) featureSpaces() (names operator.Values) {
	for _, f := range r.features {
		if f.name == movedFeature {
			names = names.With(configSpace)
		} else if f.keyspace != "" && f.keyspace != stateSpace {
			names = names.With(f.keyspace)
		}
	}
	return names
}

func (r *faultRun) startFeatures() {
	if len(r.features) == 0 {
		return
	}
	r.admitLocalClients()
	r.must(r.contact(), "keyspace", "create", stateSpace, "--mode", "strong")
	for _, name := range r.featureSpaces() {
		r.must(r.contact(), "keyspace", "create", name)
	}
	time.Sleep(time.Second) // so that the nodes learn the keyspaces' modes
	for _, f := range r.features {
		if f.setUp != nil {
			f.setUp()
		}
	}
	r.checkFeaturesWork()
}

// admitLocalClients lets the clients of the endpoints, which have no access token, read and write.
func (r *faultRun) admitLocalClients() {
	if r.plan.Secured {
		r.must(r.contact(), "token", "local", "--read", "*", "--write", "*")
	}
}

// A write is one operation of a feature's client.
type write struct {
	*feature
	at         *managedNode
	key, value string // an absent value deletes the key
	touches    bool
	foreign    bool // not by the client that usually writes the key
	err        error
}

// newWrite returns a put of the next value.
func (r *faultRun) newWrite(f *feature, at *managedNode, key string) *write {
	r.serial++
	if f.newValue == nil {
		return &write{feature: f, at: at, key: key, value: uniqueValue(r.serial)}
	}
	return &write{feature: f, at: at, key: key, value: f.newValue(r.serial)}
}

// nextWrites returns the writes of a feature's clients at the nodes.
func (r *faultRun) nextWrites(f *feature, nodes []*managedNode) (writes []*write) {
	removed := f.keyspace == r.removed
	if f.put == nil || len(nodes) == 0 || removed && f.record == settingRecord { // only applications write to a removed keyspace
		return nil
	}
	static := f.model[staticKey]
	missing := static == nil || r.mistake == nil && slices.Equal(static.Visible(), operator.Values{operator.Absent})
	if f.single || missing {
		writes = append(writes, r.newWrite(f, nodes[0], staticKey))
	}
	for _, n := range nodes {
		w, model := r.newWrite(f, n, n.name), f.model[n.name]
		switch {
		case f.single:
			continue
		case model == nil:
		case f.touch != nil:
			w.touches = true
		case f.remove != nil && model.Writes()%deleteInterval == deleteInterval-1 && !removed: // the delete would have no effect
			w.value = operator.Absent
		}
		writes = append(writes, w)
	}
	return writes
}

func (w *write) execute(ctx context.Context) {
	ctx, cancel := context.WithTimeout(ctx, requestTimeout)
	defer cancel()
	switch {
	case w.touches:
		w.err = w.touch(ctx, w.at, w.key, w.value)
	case w.value == operator.Absent:
		w.err = w.remove(ctx, w.at, w.key)
	default:
		w.err = w.put(ctx, w.at, w.key, w.value)
	}
}

// recordWrite adds an executed write to the model.
func (r *faultRun) recordWrite(w *write) {
	now := time.Now().UTC().Format("15:04:05.000")
	fmt.Fprintf(&r.log, "%s %s at %s: %s = %q, touch %t: %v\n", now, w.name, w.at, w.key, w.value, w.touches, w.err)
	if w.model[w.key] == nil {
		w.model[w.key] = operator.NewRegister()
	}
	switch model := w.model[w.key]; {
	case w.touches && w.keyspace == r.removed: // it creates the key, which "keyspace restore --wins missing" then keeps
		model.Rewrite(func(now string) operator.Values { return operator.Values{operator.Absent}.With(now) })
	case w.touches:
		model.Touch()
	case w.err != nil:
		model.Fail(w.value)
		r.lastFailedWrite = time.Now()
	case w.keyspace == stateSpace && w.name != movedFeature:
		model.Write(w.value)
		model.Confirm(w.value)
	case w.key == staticKey || w.foreign: // another node may have served the previous write
		model.Overwrite(w.value)
	default:
		model.Write(w.value)
	}
}

// startWork starts one round of all features' clients at the nodes, spread over a few round trips.
// The returned function waits for the round, and records it.
func (r *faultRun) startWork(nodes []*managedNode) (finish func() []*write) {
	r.updateHosts()
	var (
		writes  []*write
		clients sync.WaitGroup
	)
	for _, f := range r.features {
		writes = append(writes, r.nextWrites(f, nodes)...)
		for _, n := range nodes {
			h := r.hosts[n]
			if f.act != nil {
				clients.Go(func() { f.act(context.Background(), h) })
			}
		}
	}
	for _, w := range writes {
		delay := time.Duration(r.load.intN(100)) * nodetest.Latency
		clients.Go(func() {
			time.Sleep(delay)
			w.execute(context.Background())
		})
	}
	return func() []*write {
		clients.Wait()
		for _, w := range writes {
			r.recordWrite(w)
		}
		return writes
	}
}

// work runs one round of the features' clients.
func (r *faultRun) work() []*write { return r.startWork(r.clientNodes())() }

// clientNodes returns the nodes at which the features' clients can work.
func (r *faultRun) clientNodes() []*managedNode {
	return r.filter(func(n *managedNode) bool { return n.running() && !n.misconfigured })
}

// call runs a command for a feature's client. Any goroutine may call it.
func (r *faultRun) call(ctx context.Context, at *managedNode, args ...string) error {
	return r.queryContext(ctx, at, args...).err()
}

// allowLoss permits the loss of the features' writes that may exist at only one node.
func (r *faultRun) allowLoss() {
	for _, f := range r.features {
		for _, model := range f.model {
			model.AllowLoss()
		}
	}
}
