package advice

import (
	"errors"
	"io/fs"

	"github.com/meshkv/meshkv/client"
	"github.com/meshkv/meshkv/storage"
	"github.com/meshkv/meshkv/trust"
)

// commandFixes holds the advice for errors whose usual fix does not suit a command.
var commandFixes = []struct {
	command string
	cause   error
	fix     string
}{
	{"get", client.ErrNeedsStrong, "omit the flag, or read an earlier value with --at TIME; 'meshkv keyspace create KEYSPACE --mode strong' creates a strong keyspace"},
	{"get", client.ErrCompacted, "'meshkv history KS/KEY' lists the changes that are retained"},
	{"keyspace check", client.ErrNeedsStrong, "compare the replicas of an eventual keyspace with 'meshkv diff KS NODE NODE'"},
	{"keyspace freeze", client.ErrNeedsEventual, "to stop its writes, withdraw the clients' write permissions with 'meshkv token'"},
	{"keyspace set", fs.ErrNotExist, "pass the path of a file with the schema, or '-' for stdin"},
	{"import", fs.ErrNotExist, "check the path, and the order of the arguments: meshkv import KS FILE"},
	{"salvage", fs.ErrNotExist, "check the path, which must be the node's --data-dir"},
	{"salvage", storage.ErrLocked, "stop the agent first"},
	{"ca extend", trust.ErrAuthority, "pass the cluster's authority.pem"},
}

func forCommand(err error, command string) string {
	for _, c := range commandFixes {
		if c.command == command && errors.Is(err, c.cause) {
			return c.fix
		}
	}
	return ""
}
