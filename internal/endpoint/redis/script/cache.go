package script

import (
	"context"
	"strings"

	"github.com/meshkv/meshkv/client"
	"github.com/meshkv/meshkv/internal/endpoint/redis/lua"
	"github.com/meshkv/meshkv/internal/model/scriptcache"
)

// Each agent caches compiled scripts. The keyspace's leader also caches their sources, so
// that a client can load a script at one agent and call it by its digest at another.

// A CompileError reports an invalid script.
type CompileError struct{ cause error }

func (e CompileError) Error() string { return "Error compiling script: " + e.cause.Error() }

func (r *Runner) compile(source string) (*lua.Script, error) {
	r.slots <- struct{}{}
	defer func() { <-r.slots }()
	script, err := lua.Compile(source)
	if err != nil {
		return nil, CompileError{err}
	}
	return script, nil
}

// Compile returns the compiled form of source. It sends the source to the leader unless this
// agent has already done so.
func (r *Runner) Compile(ctx context.Context, c Client, keyspace, source string) (*lua.Script, error) {
	if script, ok := r.cache.Get(scriptcache.Digest(source)); ok {
		return script, nil
	}
	return r.Load(ctx, c, keyspace, source)
}

// Load is like Compile, but always sends the source, which a new leader may lack.
func (r *Runner) Load(ctx context.Context, c Client, keyspace, source string) (*lua.Script, error) {
	send := &client.StrongCall{Kind: client.CallScript, Value: []byte(source)}
	script, ok := r.cache.Get(scriptcache.Digest(source))
	if !ok {
		err := c.Authorize(ctx, &client.Call{Op: client.OpStrong, Keyspace: keyspace, Strong: send}) // compiling is expensive
		if err == nil {
			script, err = r.compile(source)
		}
		if err != nil {
			return nil, err
		}
	}
	if _, err := call(ctx, c, keyspace, send); err != nil {
		return nil, err
	}
	r.cache.Add(source, script)
	return script, nil
}

// digestLength is the length of a script's digest.
const digestLength = 40

// Find returns the script with the given digest, or nil if neither this agent nor the leader has it.
func (r *Runner) Find(ctx context.Context, c Client, keyspace, digest string) (*lua.Script, error) {
	if len(digest) != digestLength {
		return nil, nil
	}
	digest = strings.ToLower(digest)
	if script, ok := r.cache.Get(digest); ok {
		return script, nil
	}
	reply, err := call(ctx, c, keyspace, &client.StrongCall{Kind: client.CallScript, Name: digest})
	if err != nil || len(reply.Keys) == 0 {
		return nil, err
	}
	script, err := r.compile(reply.Keys[0])
	if err != nil {
		return nil, err
	}
	r.cache.Add(reply.Keys[0], script)
	return script, nil
}

// Flush empties the caches of this agent and of the leader. Other agents keep theirs.
func (r *Runner) Flush(ctx context.Context, c Client, keyspace string) error {
	if _, err := call(ctx, c, keyspace, &client.StrongCall{Kind: client.CallFlushScripts}); err != nil {
		return err
	}
	r.cache.Clear()
	return nil
}
