// Package security manages a node's certificate in a secured cluster, in which nodes
// authenticate each other with mutual TLS under a cluster certificate authority (CA).
// Package trust defines the certificates, tokens and records. This package decides when
// to create and exchange them.
//
// At startup, [NewPlan] examines the configuration and the data directory and chooses a
// [Method]: reuse the stored certificate, create a CA, sign a certificate with an existing
// CA, or enroll at a server with a join token. [Plan.Open] executes the plan and returns
// the [Credentials], with which the node's other components are built.
//
// While the node runs, a [Manager] renews its certificate, enrolls other nodes, rotates the
// CA and removes revoked members. A [RecordExchange] on each link replicates the trust
// records, which are the signed statements that grant permissions, revoke names and
// announce a new CA.
//
// A Plan is used by one goroutine. A Manager is safe for concurrent use.
package security

import (
	"errors"
	"fmt"

	"github.com/meshkv/meshkv/client"
)

// Errors of NewPlan and Plan.Open. Package node exports them under the same names.
var (
	// ErrOtherCluster indicates that the data directory has a certificate of another cluster
	// than the join token or CA in the configuration.
	ErrOtherCluster = errors.New("this directory belongs to cluster")
	// ErrWrongCluster indicates that the server or CA belongs to another cluster than the join token.
	ErrWrongCluster = errors.New("not the cluster of this join token")
	// ErrNotAdmitted indicates that the cluster rejected the node, or that its certificate
	// has expired or was revoked. It matches client.ErrDenied.
	ErrNotAdmitted = fmt.Errorf("%w: not admitted to the cluster", client.ErrDenied)
	// ErrNoServer indicates that no server answered the enrollment request in time.
	ErrNoServer = errors.New("no server of the cluster answers")
)

// RecommendedServers is the smallest number of servers that tolerates the loss of one.
// The server that creates a cluster configures the first Raft group for this many
// voters, so that the next two servers to join become voters too.
const RecommendedServers = 3

// tokenAdvice ends the errors that a new join token fixes.
const tokenAdvice = "'meshkv join-token' prints a new one on a server"
