package machine

// maxOwner is the maximum length of a lease owner's name, in bytes.
const maxOwner = 64

// Owned wraps a command to run it on behalf of a client. Leases that the command grants
// belong to that client. Unless the field Any is set, using another client's lease
// fails with ErrLeaseOwner. This check is needed because lease IDs can be guessed, and
// ending a lease deletes everything bound to it.
type Owned struct {
	Client string // 1 to maxOwner bytes
	Any    bool
	Body   Body
}

func (*Owned) kind() kind { return kindOwned }

func (o *Owned) code(c *coder) {
	c.fields(4)
	c.str(&o.Client, maxOwner)
	c.bool(&o.Any)
	k := kind(0)
	if o.Body != nil {
		k = o.Body.kind()
	}
	c.uint((*uint64)(&k))
	if c.check(o.Client != "" && k != kindOwned); c.err != nil {
		return
	}
	if o.Body == nil {
		o.Body = newBody(k)
	}
	if o.Body == nil {
		c.fail(ErrUnknownCommand)
		return
	}
	o.Body.code(c)
}

func (o *Owned) apply(m *Machine, res *Result) {
	m.caller = o
	o.Body.apply(m, res)
	m.caller = nil
}

// mayUse reports whether the client o may use l. A nil o is the cluster itself.
func (o *Owned) mayUse(l *Lease) bool { return o == nil || o.Any || l.Owner == o.Client }

// checkLease returns an error if the current command may not use a lease, because the
// lease does not exist or belongs to another client.
func (m *Machine) checkLease(id LeaseID) error {
	switch l := m.Lease(id); {
	case l == nil:
		return ErrLeaseNotFound
	case !m.caller.mayUse(l):
		return ErrLeaseOwner
	}
	return nil
}

// checkOwner returns ErrLeaseOwner if the current command may not release or change
// something that is bound to a lease. If the lease does not exist, any client may.
func (m *Machine) checkOwner(id LeaseID) error {
	if err := m.checkLease(id); err != ErrLeaseNotFound {
		return err
	}
	return nil
}
