package client

import (
	"context"
	"errors"
	"fmt"

	"github.com/meshkv/meshkv/internal/model/program"
)

// checkProgram validates the program of a CallProgram, and returns one of this package's
// errors.
func checkProgram(p *program.Program) error {
	if p == nil {
		return fmt.Errorf("%w: no program given", ErrBadRequest)
	}
	err := p.Check()
	switch {
	case err == nil:
		return nil
	case errors.Is(err, program.ErrTooLarge):
		return fmt.Errorf("%w: %w", ErrTooLarge, err)
	}
	return fmt.Errorf("%w: %w", ErrBadRequest, err)
}

// Check validates the call's transaction or program, if it has one.
func (c *StrongCall) Check() error {
	if c.Kind == CallProgram || c.Program != nil {
		if err := checkProgram(c.Program); err != nil {
			return err
		}
	}
	if c.Txn != nil {
		return c.Txn.Check()
	}
	return nil
}

// programScopes returns the permissions that p requires.
func programScopes(keyspace string, p *program.Program) []Scope {
	scopes := make([]Scope, 0, len(p.Guards)+2*len(p.Steps))
	for _, g := range p.Guards {
		scopes = append(scopes, Scope{RightRead, keyspace, g.Key, g.End})
	}
	for i := range p.Steps {
		s := &p.Steps[i]
		if s.Writes() {
			scopes = append(scopes, Scope{RightWrite, keyspace, s.Key, s.End})
		}
		if s.Reads() {
			scopes = append(scopes, Scope{RightRead, keyspace, s.Key, s.End})
		}
		if s.SetsFence() {
			scopes = append(scopes, Scope{Right: RightAdmin, Keyspace: keyspace})
		}
	}
	if len(scopes) == 0 { // even an empty program reveals the revision
		return []Scope{{Right: RightRead, Keyspace: keyspace}}
	}
	return scopes
}

// StrongCall implements StrongCaller for the handle's own keyspace. It adds a request ID
// and retries, like the handle's other methods. It does not modify c.
func (s *strongHandle) StrongCall(ctx context.Context, _ string, c *StrongCall) (StrongReply, error) {
	own := *c
	return s.call(ctx, &own)
}

// program encodes or decodes a program as a byte string. An invalid program is encoded as
// an empty string, which the receiver rejects.
func (c *coder) program(p *program.Program) {
	if !c.decode {
		b, _ := p.AppendBinary(nil)
		c.data(&b)
	} else if err := p.UnmarshalBinary(c.Bin()); err != nil {
		c.Fail(err.Error())
	}
}

// outcome encodes or decodes the outcome of a program as a byte string.
func (c *coder) outcome(o *program.Outcome) {
	if !c.decode {
		b, _ := o.AppendBinary(nil) // never fails
		c.data(&b)
	} else if err := o.UnmarshalBinary(c.Bin()); err != nil {
		c.Fail(err.Error())
	}
}
