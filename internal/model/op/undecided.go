package op

import "errors"

// ErrMayExist marks the client.ErrJoining of a node that has not heard of a strong keyspace, and
// cannot tell whether it exists. Version 0.4 returns client.ErrNoKeyspace in this case, so
// applications get an error that matches both. Within a node, it matches only ErrJoining.
var ErrMayExist = errors.New("the keyspace may exist")
