package consul

import (
	"cmp"
	"encoding/base64"
	"encoding/json"
	"net/http"
	"slices"

	"github.com/meshkv/meshkv/client"
	"github.com/meshkv/meshkv/internal/model/program"
)

// maxValue is Consul's limit on the size of a value.
const maxValue = 512 << 10

var errNoKey = badRequestf("the key is missing: add it to the path, or use ?recurse for all keys")

// An entryJSON is a key in Consul's JSON.
type entryJSON struct {
	LockIndex   uint64
	Key         string
	Flags       uint64
	Value       []byte // null if empty
	Session     string `json:",omitempty"`
	CreateIndex uint64
	ModifyIndex uint64
}

func entryJSONOf(e *client.StrongEntry) entryJSON {
	out := entryJSON{LockIndex: e.LockIndex, Key: e.Key, Flags: e.Flags, CreateIndex: e.Create, ModifyIndex: e.Mod}
	if len(e.Value) > 0 {
		out.Value = e.Value
	}
	if e.Session != 0 {
		out.Session = formatSessionID(e.Session)
	}
	return out
}

// An entryList is a handler's result that is sent as a JSON array. It can be as large as the keyspace.
type entryList []client.StrongEntry

// size returns the approximate size of the JSON array, with or without indentation.
func (l entryList) size(pretty bool) (n int) {
	for i := range l {
		n += 128 + len(l[i].Key) + base64.StdEncoding.EncodedLen(len(l[i].Value))
	}
	if pretty {
		n += 96 * len(l)
	}
	return n
}

// reply encodes one entry at a time, because json.Marshal and json.Indent need several times the size
// of their result. l must not be empty.
func (l entryList) reply(pretty bool) reply {
	separator, end := "", "]"
	if pretty {
		separator, end = "\n"+indent, "\n]\n"
	}
	body := append(make([]byte, 0, l.size(pretty)), '[')
	for i := range l {
		if i > 0 {
			body = append(body, ',')
		}
		var entry []byte // an entryJSON always marshals
		if pretty {
			entry, _ = json.MarshalIndent(entryJSONOf(&l[i]), indent, indent)
		} else {
			entry, _ = json.Marshal(entryJSONOf(&l[i]))
		}
		body = append(append(body, separator...), entry...)
	}
	return reply{contentType: typeJSON, body: append(body, end...)}
}

func getKeys(r *request) (any, error) {
	namesOnly := r.params.Has("keys")
	q := keyQuery{request: r, key: r.arg, prefix: namesOnly || r.params.Has("recurse"), keysOnly: namesOnly}
	if q.key == "" && !q.prefix {
		return nil, errNoKey
	}
	return r.withMounts(func(ms mounts) (any, error) {
		if q.mounts = ms.touching(q.key, q.prefix); len(q.mounts) == 0 {
			entries, index, err := q.run()
			if err != nil {
				return nil, err
			}
			r.setKeyspaceHeaders(index)
			return q.format(entries)
		}
		switch res, err := q.runMounted(); {
		case err != nil:
			return nil, err
		case res.local:
			r.setQueryHeaders(res.index, true, 0)
			return q.format(res.entries)
		default:
			r.setKeyspaceHeaders(res.index)
			return q.format(res.entries)
		}
	})
}

// format returns the response to the query.
func (q *keyQuery) format(entries []client.StrongEntry) (any, error) {
	switch r := q.request; {
	case q.keysOnly && (len(entries) > 0 || q.key == ""): // in Consul, the root always exists
		return keyNames(entries, q.key, r.params.Get("separator")), nil
	case len(entries) == 0:
		return reply{status: http.StatusNotFound}, nil
	case r.params.Has("raw") && !q.prefix:
		r.header.Set("Content-Security-Policy", "sandbox")
		return reply{contentType: "text/plain", body: entries[0].Value}, nil
	}
	return entryList(entries), nil
}

// setKeyspaceHeaders sets the headers of a query on the strong keyspace. For a stale
// read, they say how old the node's replica may be.
func (r *request) setKeyspaceHeaders(index uint64) {
	if !r.stale {
		r.setQueryHeaders(index, true, 0)
		return
	}
	contact := r.server.keyspace.Contact()
	r.setQueryHeaders(index, contact.HasLeader, contact.Age)
}

// keyNames returns the keys of sorted entries. It cuts each key after the first
// separator that follows the prefix, and drops the resulting duplicates.
func keyNames(entries []client.StrongEntry, prefix, separator string) []string {
	return slices.Compact(convertAll(entries, func(e *client.StrongEntry) string {
		return cmp.Or(folderOf(e.Key, prefix, separator), e.Key)
	}))
}

func putKey(r *request) (any, error) {
	if r.arg == "" {
		return nil, badRequestf("the key is missing: add it to the path")
	}
	if err := r.rejectCombined("cas", "acquire", "release"); err != nil {
		return nil, err
	}
	op := kvOp{Verb: "set", Key: r.arg}
	switch {
	case r.params.Has("cas"):
		op.Verb = "cas"
	case r.params.Has("acquire"):
		op.Verb, op.Session = "lock", r.params.Get("acquire")
	case r.params.Has("release"):
		op.Verb, op.Session = "unlock", r.params.Get("release")
	}
	var flagsErr, casErr, err error
	op.Flags, flagsErr = r.uintParam("flags")
	op.Index, casErr = r.uintParam("cas")
	if err := cmp.Or(flagsErr, casErr); err != nil {
		return nil, err
	}
	if op.Value, err = r.body(maxValue); err != nil {
		return nil, err
	}
	return r.write(op)
}

func deleteKeys(r *request) (any, error) {
	if err := r.rejectCombined("recurse", "cas"); err != nil {
		return nil, err
	}
	index, err := r.uintParam("cas")
	switch {
	case err != nil:
		return nil, err
	case r.params.Has("recurse"):
		return r.write(kvOp{Verb: "delete-tree", Key: r.arg})
	case r.arg == "":
		return nil, errNoKey
	case r.params.Has("cas"):
		return r.write(kvOp{Verb: "delete-cas", Key: r.arg, Index: index})
	}
	return r.write(kvOp{Verb: "delete", Key: r.arg})
}

// rejectCombined returns an error if the request has more than one of the parameters.
func (r *request) rejectCombined(names ...string) error {
	if given := keep(names, func(name *string) bool { return r.params.Has(*name) }); len(given) > 1 {
		return badRequestf("?%s and ?%s conflict: remove one", given[0], given[1])
	}
	return nil
}

// write executes one operation, and returns whether its condition held.
func (r *request) write(op kvOp) (any, error) {
	step, err := op.step()
	if err != nil {
		return nil, err
	}
	return r.withMounts(func(ms mounts) (any, error) {
		if ms = ms.touching(step.Key, step.End != ""); len(ms) > 0 {
			return true, r.writeMounted(ms, op, step)
		}
		return r.writeStrong(op, step)
	})
}

func (r *request) writeStrong(op kvOp, step program.Step) (any, error) {
	status := program.NoSession
	if !op.hasForeignSession() {
		reply, err := r.runProgram(false, step)
		if err != nil {
			return nil, err
		}
		status = reply.Outcome.Results[0].Status
	}
	if status == program.NoSession && step.Op == program.OpAcquire {
		return nil, statusErrorf(http.StatusInternalServerError, "%s", op.failure(status))
	}
	return status == program.OK, nil
}
