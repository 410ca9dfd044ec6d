package redis

import (
	"errors"

	"github.com/meshkv/meshkv/client"
	"github.com/meshkv/meshkv/internal/base/oldmessage"
	"github.com/meshkv/meshkv/internal/endpoint/redis/rediscmd"
)

// Error texts that Redis clients match on. They must not change.
const (
	textWrongType  = "Operation against a key holding the wrong kind of value"
	textNoPassword = "AUTH <password> called without any password configured for the default user. Are you sure your configuration is correct?"
)

func errorf(format string, args ...any) error { return rediscmd.Errorf(format, args...) }

// codes maps client errors to Redis error codes. Redis clients retry automatically on
// LOADING, TRYAGAIN and CLUSTERDOWN. The table is never modified.
var codes = []struct {
	err  error
	code string
}{
	{client.ErrWrongType, "WRONGTYPE"},
	{client.ErrDenied, "NOPERM"},
	{client.ErrFrozen, "READONLY"},
	{client.ErrFull, "OOM"},

	{client.ErrJoining, "LOADING"},
	{client.ErrOverloaded, "TRYAGAIN"},
	{client.ErrNoQuorum, "CLUSTERDOWN"},
}

// replyErr buffers the error reply for err. The text may quote client input that
// contains line breaks, which is safe because reply.fail keeps it on one line.
func (c *conn) replyErr(err error) {
	if errors.Is(err, client.ErrNoQuorum) {
		c.outage = outage{keyspace: c.keyspace, detected: true}
	}
	var own *rediscmd.Error
	switch {
	case errors.As(err, &own):
		c.out.fail(own.Code, own.Text)
		return
	case errors.Is(err, client.ErrWrongType):
		c.out.fail("WRONGTYPE", textWrongType)
		return
	case errors.Is(err, client.ErrDenied) && c.visit.Token == "":
		c.out.fail("NOAUTH", "Authentication required: AUTH with an access token as the password. "+err.Error())
		return
	case errors.Is(err, client.ErrUnknownOutcome): // always plain ERR, so that clients do not retry automatically
		// Several layers add this prefix as they wrap the error. Show it once.
		class := client.ErrUnknownOutcome.Error()
		c.out.fail("ERR", class+": "+oldmessage.Without(err, class))
		return
	}
	for _, known := range codes {
		if errors.Is(err, known.err) {
			c.out.fail(known.code, err.Error())
			return
		}
	}
	c.out.fail("ERR", err.Error())
}

// needsEventual returns the error for a data type that strong keyspaces do not support.
func (c *conn) needsEventual(what string) error {
	return errorf("%s needs an eventual keyspace, and %s is strong: it has strings only", what, c.keyspace)
}
