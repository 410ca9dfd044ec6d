package script

import (
	"context"
	"errors"
	"fmt"
	"time"

	"github.com/meshkv/meshkv/client"
	"github.com/meshkv/meshkv/internal/endpoint/redis/lua"
	"github.com/meshkv/meshkv/internal/endpoint/redis/rediscmd"
	"github.com/meshkv/meshkv/internal/model/program"
)

// A job is a Request that is being executed.
type job struct {
	Request
	ctx      context.Context // of the caller, who waits for the job
	declared []span          // the keys that the commands are known to use

	// The goroutine that runs the job's batch owns these fields until it closes done.
	replies []rediscmd.Value
	stopped uint64 // scripts that exceeded fullLimits
	denied  error  // the latest denial of a command
	err     error

	lead chan struct{} // closed if the job's goroutine must run the lane's next batch
	done chan struct{} // closed when another goroutine has run the job
}

// newJob checks that the client may read the declared keys, so that one job cannot fail
// the first read of its batch.
func newJob(ctx context.Context, q Request) (*job, error) {
	j := &job{Request: q, ctx: ctx, lead: make(chan struct{}), done: make(chan struct{})}
	var reads []program.Step
	for _, c := range q.Commands {
		for _, key := range c.Keys {
			if step := (program.Step{Op: program.OpGet, Key: string(key)}); step.Check() == nil {
				reads, j.declared = append(reads, step), append(j.declared, span{key: step.Key})
			}
		}
	}
	return j, j.authorize(ctx, reads)
}

// authorize checks that the client may execute steps. Even a step that only writes needs
// read permission, because the transaction reads every key that it uses.
func (j *job) authorize(ctx context.Context, steps []program.Step) error {
	if len(steps) == 0 {
		return nil
	}
	p := &program.Program{Steps: steps}
	for i := range steps {
		if !steps[i].Reads() {
			p.Guards = append(p.Guards, program.Guard{Key: steps[i].Key})
		}
	}
	return j.Client.Authorize(ctx, j.callOf(p))
}

func (j *job) callOf(p *program.Program) *client.Call {
	return &client.Call{Op: client.OpStrong, Keyspace: j.Keyspace, Strong: &client.StrongCall{Kind: client.CallProgram, Program: p}}
}

// An execution runs commands against a snapshot, and buffers their writes.
type execution struct {
	job      *job
	snapshot *snapshot
	buffer   *program.WriteBuffer
}

// atomically runs f with a nested write buffer, and keeps the writes only if f succeeds.
func (e execution) atomically(f func(execution) error) error {
	nested := execution{e.job, e.snapshot, program.NewWriteBuffer(e.buffer)}
	if err := f(nested); err != nil {
		return err
	}
	// The guards are not needed, because the reads have passed through e.buffer.
	if _, err := e.buffer.Run(&program.Program{Steps: nested.buffer.Effects().Steps}); err != nil {
		return fmt.Errorf("%w: %w", client.ErrTooLarge, err)
	}
	return e.snapshot.err
}

// run executes the job's commands. Its scripts share the limits, because their replies and
// writes accumulate. A script that exceeds quickLimits fails the job, so that the job can be
// repeated with fullLimits. A script that exceeds those only gets an error reply.
// A MULTI block fails as a whole if one of its commands is denied.
func (e execution) run(ctx context.Context, limits lua.Limits) error {
	e.job.replies, e.job.stopped = make([]rediscmd.Value, len(e.job.Commands)), 0
	started, used := time.Now(), new(lua.Limits)
	for i, c := range e.job.Commands {
		reply := &e.job.replies[i]
		e.job.denied = nil
		err := e.atomically(func(e execution) (err error) {
			if err := ctx.Err(); err != nil {
				return err
			}
			if c.Script == nil {
				*reply, err = e.command(ctx, c.Args, false)
				return err
			}
			*reply, err = c.Script.Run(ctx, lua.Invocation{Keys: c.Keys, Args: c.Args, Limits: limits, Lenient: e.job.Lenient, Used: used, Idle: &e.snapshot.idle, Commands: func(args [][]byte) (rediscmd.Value, error) {
				if limits == quickLimits && time.Since(started) > maxQuickWait {
					return rediscmd.Value{}, lua.ErrLimit
				}
				result, err := e.command(ctx, args, c.ReadOnly || c.Script.ReadOnly)
				if e.job.Lenient && isRefusal(err) {
					return rediscmd.ErrorValue(err), nil
				}
				return result, err
			}})
			return err
		})
		switch {
		case err == nil && e.job.denied != nil && reply.Kind == rediscmd.Err && len(e.job.Commands) > 1:
			return e.job.denied
		case err == nil:
		case isRefusal(err) && c.Script == nil:
			*reply = rediscmd.ErrorValue(err)
		case isRefusal(err):
			*reply = errorReply("ERR", err.Error()+"; the script was stopped, and has changed nothing. "+
				"To let pcall catch this error, set --redis-lenient-scripts (Options.LenientScripts in Go)")
		case errors.Is(err, lua.ErrLimit) && limits == fullLimits:
			e.job.stopped++
			*reply = errorReply("ERR", err.Error()+". It has changed nothing; split the work into several scripts")
		case ctx.Err() != nil:
			return fmt.Errorf("%w: the script has changed nothing: %w", client.ErrTimeout, err)
		default:
			return err
		}
	}
	return nil
}

// command executes one Redis command. It returns an error only if the snapshot has failed, or
// for a refusal (see rediscmd.Error).
func (e execution) command(ctx context.Context, args [][]byte, readOnly bool) (rediscmd.Value, error) {
	plan, err := rediscmd.Translate(args)
	switch {
	case isRefusal(err):
		return rediscmd.Value{}, err
	case err != nil:
		return rediscmd.ErrorValue(err), nil
	case plan.Write && readOnly:
		return errorReply("ERR", "Write commands are not allowed from read-only scripts."), nil
	case len(plan.Steps) == 0 && e.snapshot.revision == 0:
		return plan.Reply(nil, time.Now().UnixMilli()), nil
	}
	p := &program.Program{Steps: plan.Steps}
	if err := e.job.authorize(ctx, p.Steps); err != nil {
		e.job.denied = err
		return errorReply("NOPERM", err.Error()), nil
	}
	spans := make([]span, len(p.Steps))
	for i, step := range p.Steps {
		spans[i] = span{step.Key, step.End}
	}
	e.snapshot.load(spans...)
	for i := range p.Steps {
		if step := &p.Steps[i]; step.MayRenewLock() {
			if old, ok := e.buffer.Get(step.Key); ok && step.RenewsLock(&old) {
				step.LockIndex = program.NXMark
			}
		}
	}
	outcome, err := e.buffer.Run(p)
	switch {
	case e.snapshot.err != nil:
		return rediscmd.Value{}, e.snapshot.err
	case err != nil:
		return rediscmd.Value{}, rediscmd.Refusalf("%v", err)
	}
	return plan.Reply(outcome.Results, outcome.Now), rediscmd.RefusalIn(outcome.Results)
}

func isRefusal(err error) bool {
	e, ok := errors.AsType[*rediscmd.Error](err)
	return ok && e.Refusal
}

func errorReply(code, text string) rediscmd.Value {
	return rediscmd.Value{Kind: rediscmd.Err, Bytes: []byte(code + " " + text)}
}
