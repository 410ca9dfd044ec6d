package consul

import (
	"fmt"
	"net/http"

	"github.com/meshkv/meshkv/client"
	"github.com/meshkv/meshkv/internal/model/program"
)

// maxTxnOps is Consul's limit on the operations of a transaction.
const maxTxnOps = 128

// A kvOp is one operation on keys. Each write of the KV route is such an operation too.
type kvOp struct {
	Verb, Key    string
	Value        []byte
	Flags, Index uint64
	Session      string
}

// A txnOp is an element of a transaction's request body.
type txnOp struct{ kv *kvOp }

// UnmarshalJSON implements json.Unmarshaler.
func (o *txnOp) UnmarshalJSON(object []byte) error {
	const onlyKV unsupported = "a transaction can have only KV operations; register services at their agent"
	return fields{"kv": &o.kv, "node": onlyKV, "service": onlyKV, "check": onlyKV, "session": onlyKV}.decode(object)
}

// UnmarshalJSON implements json.Unmarshaler.
func (o *kvOp) UnmarshalJSON(object []byte) error {
	return fields{
		"verb": &o.Verb, "key": &o.Key, "value": &o.Value, "flags": &o.Flags, "index": &o.Index, "session": &o.Session,
		"namespace": new(onlyDefault), "partition": new(onlyDefault),
	}.decode(object)
}

// step translates the operation.
func (o *kvOp) step() (program.Step, error) {
	s := program.Step{Key: o.Key}
	session, _ := parseSessionID(o.Session) // see hasForeignSession
	switch o.Verb {
	case "set":
		s.Op, s.Value, s.Flags, s.KeepSession = program.OpSet, o.Value, o.Flags, true
	case "cas":
		s.Op, s.Value, s.Flags, s.KeepSession = program.OpSet, o.Value, o.Flags, true
		s.If, s.Mod = program.IfMod, o.Index
	case "lock":
		s.Op, s.Value, s.Flags, s.Session = program.OpAcquire, o.Value, o.Flags, uint64(session)
	case "unlock":
		s.Op, s.Value, s.Flags, s.Session = program.OpRelease, o.Value, o.Flags, uint64(session)
	case "get":
		s.Op, s.If = program.OpGet, program.IfExists
	case "get-tree":
		s.Op, s.End = program.OpGet, client.PrefixEnd(o.Key)
	case "check-index":
		s.Op, s.NoValues, s.If, s.Mod = program.OpGet, true, program.IfMod, o.Index
	case "check-session":
		s.Op, s.NoValues, s.If, s.Session = program.OpGet, true, program.IfSession, uint64(session)
	case "check-not-exists":
		s.Op, s.If = program.OpCount, program.IfAbsent
	case "delete":
		s.Op = program.OpDelete
	case "delete-tree":
		s.Op, s.End = program.OpDelete, client.PrefixEnd(o.Key)
	case "delete-cas":
		s.Op, s.If, s.Mod = program.OpDelete, program.IfModOrAbsent, o.Index
	default:
		return s, badRequestf("unknown verb %.40q: docs/reference/consul.md lists the verbs", o.Verb)
	}
	if len(o.Value) > maxValue {
		return s, tooLarge("the value", maxValue)
	}
	if o.Key == "" && s.End == "" || len(o.Key) > client.MaxStrongKey {
		return s, badRequestf("a key must be 1 to %d bytes, got %d", client.MaxStrongKey, len(o.Key))
	}
	return s, nil
}

// hasForeignSession reports whether the operation requires a session, and names one that
// cannot exist in meshkv. Such an operation fails without being executed.
func (o *kvOp) hasForeignSession() bool {
	_, ok := parseSessionID(o.Session)
	return !ok && (o.Verb == "lock" || o.Verb == "unlock" || o.Verb == "check-session")
}

// failure explains why the operation ended with the given status.
func (o *kvOp) failure(status program.Status) string {
	switch {
	case status == program.NoSession: // Patroni matches the first two words
		return fmt.Sprintf("invalid session %.40q: it has expired or was destroyed, or never existed; create a new one", o.Session)
	case status == program.Delayed:
		return fmt.Sprintf("key %q is in the lock delay of its previous holder", o.Key)
	case o.Verb == "lock":
		return fmt.Sprintf("key %q is locked by another session", o.Key)
	case o.Verb == "unlock", o.Verb == "check-session":
		return fmt.Sprintf("key %q is not locked by session %q", o.Key, o.Session)
	case o.Verb == "get":
		return fmt.Sprintf("key %q doesn't exist", o.Key)
	case o.Verb == "check-not-exists":
		return fmt.Sprintf("key %q exists", o.Key)
	}
	return fmt.Sprintf("index is stale: key %q does not have the ModifyIndex %d", o.Key, o.Index)
}

// A txnJSON is the result of a transaction. It has either results or errors.
type txnJSON struct {
	Results []txnResultJSON
	Errors  []txnErrorJSON
}

type txnResultJSON struct{ KV entryJSON }

type txnErrorJSON struct {
	OpIndex int
	What    string
}

func runTxn(r *request) (any, error) {
	var ops []txnOp
	if err := r.decodeBody(&ops); err != nil {
		return nil, err
	}
	steps, rejected, err := translateTxn(ops)
	if err != nil {
		return nil, err
	}
	return r.withMounts(func(ms mounts) (any, error) {
		out := txnJSON{Errors: rejected}
		m, mounted, err := mountOfTxn(ms, ops, steps)
		switch {
		case err != nil:
		case mounted:
			out, err = r.runMountedTxn(m, ops, steps)
		case len(steps) > 0 && rejected == nil:
			out, err = r.runStrongTxn(ops, steps)
		}
		switch {
		case err != nil:
			return nil, err
		case out.Errors != nil:
			return jsonReply(http.StatusConflict, out)
		}
		out.Results = orEmpty(out.Results)
		return out, nil
	})
}

func (r *request) runStrongTxn(ops []txnOp, steps []program.Step) (txnJSON, error) {
	reply, err := r.runProgram(r.stale, steps...)
	if err == nil && !(&program.Program{Steps: steps}).Writes() { // the servers check the fences of the others
		spans := convertAll(steps, func(s *program.Step) client.TxnGet { return client.TxnGet{Key: s.Key, End: s.End} })
		err = r.server.checkFences(r.ctx, reply.Revision, nil, spans...)
	}
	if err != nil {
		return txnJSON{}, err
	}
	r.setKeyspaceHeaders(reply.Revision)
	return txnJSONOf(ops, reply.Outcome), nil
}

// translateTxn returns the steps of a transaction, and the errors of the operations that
// cannot succeed whatever the keys hold.
func translateTxn(ops []txnOp) (steps []program.Step, rejected []txnErrorJSON, err error) {
	if len(ops) > maxTxnOps {
		return nil, nil, statusErrorf(http.StatusRequestEntityTooLarge, "the transaction has too many operations: %d, and the limit is %d", len(ops), maxTxnOps)
	}
	for i, op := range ops {
		if op.kv == nil {
			return nil, nil, badRequestf(`operation %d is empty: write it as {"KV":{"Verb":"get","Key":"a"}}`, i)
		}
		step, err := op.kv.step()
		if err != nil {
			return nil, nil, fmt.Errorf("operation %d: %w", i, err)
		}
		switch {
		case op.kv.hasForeignSession():
			rejected = append(rejected, txnErrorJSON{i, op.kv.failure(program.NoSession)})
		case op.kv.Verb == "check-index" && op.kv.Index == 0: // unlike cas, this verb requires an existing key
			rejected = append(rejected, txnErrorJSON{i, op.kv.failure(program.Unmet)})
		case step.Writes() && step.Op != program.OpDelete:
			step.Return, step.NoValues = program.ReturnNew, true
		}
		step.Must = true
		steps = append(steps, step)
	}
	return steps, rejected, nil
}

func txnJSONOf(ops []txnOp, outcome program.Outcome) (out txnJSON) {
	for i, result := range outcome.Results {
		if result.Status != program.OK {
			out.Errors = append(out.Errors, txnErrorJSON{i, ops[i].kv.failure(result.Status)})
		}
		if outcome.Aborted {
			continue
		}
		for _, e := range result.Entries {
			if isFence(e.Key, e.LockIndex) {
				continue
			}
			out.Results = append(out.Results, txnResultJSON{entryJSONOf(&client.StrongEntry{
				Key: e.Key, Value: e.Value, Create: e.Create, Mod: e.Mod, Session: client.SessionID(e.Session), Flags: e.Flags, LockIndex: e.LockIndex,
			})})
		}
	}
	return out
}
