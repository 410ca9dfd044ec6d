package strong

import (
	"context"
	"fmt"
	"slices"

	"github.com/meshkv/meshkv/client"
	"github.com/meshkv/meshkv/consensus/machine"
	"github.com/meshkv/meshkv/internal/model/op"
	"github.com/meshkv/meshkv/internal/model/program"
	"github.com/meshkv/meshkv/internal/model/protocol"
)

// ProgramProtocol is the protocol version from which a node supports machine.ProgramLevel.
const ProgramProtocol = protocol.Programs

// runProgram executes client.CallProgram.
func (s *Space) runProgram(ctx context.Context, c *client.StrongCall, q machine.Request) (client.StrongReply, error) {
	if err := c.Check(); err != nil {
		return client.StrongReply{}, err
	}
	if !c.Program.Writes() {
		return s.readProgram(ctx, c)
	}
	d, err := s.do(ctx, owned(c, &machine.Run{Program: s.keepLockMarks(c.Program)}), q)
	if err != nil {
		return client.StrongReply{}, err
	}
	if o := d.Outcome; o == nil || !o.Conflict && len(o.Results) != len(c.Program.Steps) {
		return client.StrongReply{}, fmt.Errorf("%w: the request ID was already used for a different call", client.ErrBadRequest)
	}
	return client.StrongReply{Revision: uint64(d.Revision), Outcome: *d.Outcome}, nil
}

// keepLockMarks returns p, or a copy in which the steps that renew a Redis lock leave a mark. The local
// state suffices, because a lock is renewed long after it was acquired, and its value names the holder.
func (s *Space) keepLockMarks(p *program.Program) *program.Program {
	marked := p
	for i := range p.Steps {
		step := &p.Steps[i]
		if !step.MayRenewLock() {
			continue
		}
		e := s.r.Entry(step.Key)
		if e == nil || !step.RenewsLock(&program.Entry{Value: e.Value, Expires: e.Expires, LockIndex: e.LockIndex}) || s.level() < protocol.RenewedMarks {
			continue
		}
		if marked == p {
			marked = &program.Program{Guards: p.Guards, Steps: slices.Clone(p.Steps)}
		}
		marked.Steps[i].LockIndex = program.RenewedMark
	}
	return marked
}

// readProgram executes a program that writes nothing, without going through the log.
func (s *Space) readProgram(ctx context.Context, c *client.StrongCall) (reply client.StrongReply, err error) {
	view, now, err := s.r.ReadNow(ctx, c.Local)
	if err != nil {
		return reply, clientError(err)
	}
	// Reject the program although it could run, so that a caller does not read with
	// programs and then find that it cannot write with them.
	if view.Status().Level < machine.ProgramLevel && s.level(s.r.Nodes()...) < ProgramProtocol {
		return reply, errNotUpgraded
	}
	at := view.At(now)
	reply.Revision = at.Revision()
	reply.Outcome, _, err = program.Evaluate(at, c.Program)
	return reply, clientError(err)
}

var errNotUpgraded = fmt.Errorf("%w: atomic commands, scripts, TTLs without a session, sessions of more than 24h or with options, keys of more than 1 KiB, and sorted reads in transactions", client.ErrNotUpgraded)

// CheckProtocol returns client.ErrNotUpgraded if c needs a newer protocol version than the
// cluster's, which the function version returns. A node calls it before it forwards c,
// because an older server would report the call as malformed.
func CheckProtocol(c *client.StrongCall, version func(nodes ...string) int) error {
	needs := c.Kind.Spec().Has(op.NeedsPrograms) || c.Spec != client.SessionSpec{} ||
		c.Kind == client.CallGrant && c.TTL > machine.MaxTTL ||
		c.Txn != nil && txnNeedsProgramLevel(c.Txn)
	if needs && version() < ProgramProtocol {
		return errNotUpgraded
	}
	return nil
}

func isLong(key, end string) bool { return max(len(key), len(end)) > client.MaxKey }

func txnNeedsProgramLevel(t *client.Txn) bool {
	needs := func(op client.TxnOp) bool {
		switch {
		case op.Put != nil:
			return op.Put.TTL != 0 || isLong(op.Put.Key, "")
		case op.Delete != nil:
			return isLong(op.Delete.Key, op.Delete.End)
		case op.Get != nil:
			return op.Get.Order != client.TxnOrder{} || isLong(op.Get.Key, op.Get.End)
		}
		return op.Txn != nil && txnNeedsProgramLevel(op.Txn)
	}
	return slices.ContainsFunc(t.Then, needs) || slices.ContainsFunc(t.Else, needs) ||
		slices.ContainsFunc(t.Compares, func(c client.Compare) bool { return isLong(c.Key, c.End) })
}
