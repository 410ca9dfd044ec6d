//go:build linux

package plans

import (
	"encoding/json"
	"os"
	"regexp"
	"strings"

	"github.com/meshkv/meshkv/internal/testutil/operator"
)

// This file models the repairs of movedFeature whose source is older than a move of its prefix.

var (
	// exportAdvice matches the commands that complete an undo or a rollback.
	exportAdvice = regexp.MustCompile(`run: meshkv (export \S+ --at \S+) > FILE && meshkv import (\S+) FILE`)
	// importAdvice matches the command that completes an import of stateSpace.
	importAdvice = regexp.MustCompile(`load an export of it with 'meshkv import (\S+) FILE'`)
)

// readLeftover returns the values of movedFeature in the export of configSpace.
func (r *faultRun) readLeftover() map[*operator.Register]string {
	export, err := os.ReadFile(r.exportFile(configSpace))
	if err != nil {
		r.t.Fatal(err)
	}
	f, values := r.feature(movedFeature), make(map[*operator.Register]string)
	for line := range strings.Lines(string(export)) {
		var put struct{ Key, Value string }
		if err := json.Unmarshal([]byte(line), &put); err != nil {
			r.t.Fatal(err)
		}
		if key, ok := strings.CutPrefix(movedPrefix+put.Key, f.prefix); ok && f.model[key] != nil {
			values[f.model[key]] = put.Value
		}
	}
	return values
}

// noteMove records the values that a move of f has copied.
func (p *savePoint) noteMove(f *feature) {
	if p.carried == nil {
		p.carried = make(map[*operator.Register]operator.Values)
	}
	for _, model := range f.model {
		p.carried[model] = p.carried[model].With(model.Visible()...)
	}
}

// inConfig returns the values that a file gives a key of configSpace, if it was written while the
// prefix was in stateSpace. A backup has both keyspaces, and prefers what Consul's clients saw.
func (p *savePoint) inConfig(model *operator.Register, source policy) (values operator.Values) {
	if !source.fromBackup {
		return operator.Values{p.leftover[model]}
	}
	for _, value := range p.of(model).Visible() {
		if value == operator.Absent {
			value = p.leftover[model]
		}
		values = values.With(value)
	}
	return values
}

// rewriteMoved is like rewrite for movedFeature. If the command has skipped the prefix, rewriteMoved
// follows its advice, which must bring back every key that existed.
func (r *faultRun) rewriteMoved(s operator.Step, at *managedNode, res result, e effect) {
	features, saved := []*feature{r.feature(movedFeature)}, r.saved
	export, load := exportAdvice.FindStringSubmatch(res.stderr), importAdvice.FindStringSubmatch(res.stderr)
	if export == nil && load == nil {
		r.rewrite(s, features, res, e)
		return
	}
	earlier, file := saved.snapshot, r.exportFile(configSpace)
	if export != nil {
		// The history of one keyspace ends at a move, and before that has only the leftovers.
		r.rewrite(s, features, res, func(f *feature, model *operator.Register, now string) operator.Values {
			return e(f, model, now).With(now, saved.leftover[model]).With(saved.carried[model]...)
		})
		r.verifyUnlessFaulty() // or else the model would let the import have no effect
		if s.Procedure == operator.Undo {
			earlier = r.mistake.before
		}
		if res = r.attempt(at, strings.Fields(export[1])...); res.code == codeError && r.historyAtRisk {
			return
		}
		r.require(res)
		file, load = r.exportFile("advice"), export[1:]
		r.writeFile(file, res.stdout)
	}
	r.rewrite(s, features, r.succeed(at, "import", load[1], file), func(f *feature, model *operator.Register, now string) operator.Values {
		return policy{overwrites: true, fromExport: true}.apply(f, now, earlier.of(model).Visible())
	})
}

// checkFenced checks that stateSpace rejects a key that Consul's clients would not see. A fault may
// interrupt the creation of the keyspace, so the check needs a plan that has had none yet.
func (r *faultRun) checkFenced(at *managedNode) {
	if f := r.feature(movedFeature); f == nil || f.keyspace != configSpace || !r.faultsEnd.IsZero() {
		return
	}
	if r.run(at, "put", stateSpace+"/"+movedPrefix+"hidden", "value").code == codeOK {
		r.failf(operator.Incomplete, "keyspace %s has accepted a key under the moved prefix %s", stateSpace, movedPrefix)
	}
}
