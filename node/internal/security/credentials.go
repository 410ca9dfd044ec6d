package security

import (
	"context"
	"fmt"
	"path/filepath"

	"github.com/meshkv/meshkv/internal/base/audit"
	"github.com/meshkv/meshkv/node/internal/report"
	"github.com/meshkv/meshkv/trust/vault"
)

// Credentials holds what a node needs before it can connect to others: its certificate and keys.
type Credentials struct {
	opts   Options
	method Method
	vault  *vault.Vault // nil if the node is not secured
	audit  *audit.Log   // nil if the node is not secured or has no data directory

	enrollments chan enrollment // from the mesh to the Manager
}

// Open executes the plan and returns the node's credentials. The caller must hold the lock on
// the data directory, and o must have its defaults filled in.
func (p *Plan) Open(ctx context.Context, o Options) (*Credentials, error) {
	v, err := p.execute(ctx, o)
	if err != nil {
		return nil, err
	}
	c := &Credentials{opts: o, method: p.Method, vault: v, enrollments: make(chan enrollment)}
	if v == nil {
		return c, nil
	}
	log := o.Logger.With("node", o.Name)
	for _, text := range v.Warnings() {
		log.Warn("found a problem in the directory that holds this node's certificate and keys", "warning", text)
	}
	if o.DataDir != "" {
		if c.audit, err = audit.Open(filepath.Join(o.DataDir, "audit.log"), log); err != nil {
			return nil, fmt.Errorf("%w: %w", report.ErrDataDir, err)
		}
	}
	return c, nil
}

// Close closes the audit log.
func (c *Credentials) Close() error { return c.audit.Close() }

// Method returns how the node obtained its certificate at this start.
func (c *Credentials) Method() Method { return c.method }

// Vault returns the node's credentials, or nil if the node is not secured.
func (c *Credentials) Vault() *vault.Vault { return c.vault }

// Audit returns the audit log, or nil if the node keeps none.
func (c *Credentials) Audit() *audit.Log { return c.audit }
