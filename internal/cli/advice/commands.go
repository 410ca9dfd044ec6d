package advice

import (
	"errors"
	"io/fs"

	"github.com/meshkv/meshkv/client"
	"github.com/meshkv/meshkv/storage"
)

// commandFixes holds the advice for errors whose usual fix does not suit a command.
var commandFixes = []struct {
	command string
	cause   error
	fix     string
}{
	{"get", client.ErrNeedsStrong, "omit --consistency, or use --at TIME instead of --revision; 'meshkv keyspace create KEYSPACE --mode strong' creates a strong keyspace"},
	{"get", client.ErrCompacted, "'meshkv history KS/KEY --since 1h' lists the changes that are retained"},
	{"keyspace check", client.ErrNeedsStrong, "compare the replicas of an eventual keyspace with 'meshkv diff KS NODE NODE'"},
	{"keyspace freeze", client.ErrNeedsEventual, "stop its writers instead or, in a secured cluster, withdraw their write permissions with 'meshkv token'"},
	{"keyspace rm", client.ErrUnknownOutcome, "the keyspace may or may not have been removed: check 'meshkv keyspace ls' and 'meshkv keyspace ls --removed' first, " +
		"because repeating the command would remove a keyspace that a client has since created with this name; 'meshkv doctor' shows which nodes are down"},
	{"voters", client.ErrUnknownOutcome, "the voters may or may not have changed: 'meshkv voters KEYSPACE' lists them, and 'meshkv doctor' shows which nodes are down"},
	{"keyspace set", fs.ErrNotExist, "pass the path of a file with the schema, or '-' for stdin"},
	{"import", fs.ErrNotExist, "check the path, and the order of the arguments: the file is the last"},
	{"salvage", fs.ErrNotExist, "check the path, which must be the node's --data-dir"},
	{"salvage", storage.ErrLocked, "stop the agent first"},
	{"pool", client.ErrPoolExhausted, "free a block, or widen the range with 'meshkv pool KS/POOL define FIRST LAST'"},
	{"pool", client.ErrNotHeld, "'meshkv pool KS/POOL ls' lists the blocks and their allocation tokens"},
	{"put", client.ErrNotHeld, acquireAgain},
	{"del", client.ErrNotHeld, acquireAgain},
	{"cas", client.ErrNotHeld, acquireAgain},
}

const acquireAgain = "acquire the lock again; 'meshkv locks ls' shows its holder"

func forCommand(err error, command string) string {
	for _, c := range commandFixes {
		if c.command == command && errors.Is(err, c.cause) {
			return c.fix
		}
	}
	return ""
}
