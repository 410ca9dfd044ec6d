// Package advice turns the error of a command into one line that names the cause and the fix.
//
// Nodes and the operating system report causes without knowing about the command line. This
// package adds the command or flag that helps, unless the message already names one.
package advice

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"io/fs"
	"regexp"
	"strings"

	"github.com/meshkv/meshkv/client"
	"github.com/meshkv/meshkv/internal/base/usererr"
	"github.com/meshkv/meshkv/internal/cli/remote"
	"github.com/meshkv/meshkv/internal/format/display"
)

// An Invocation describes the command that has failed.
type Invocation struct {
	Command string // the command's path without "meshkv", such as "keyspace rm"
	CanSudo bool   // the user is not root, on a system that has one
	// Anonymous is true if the command has called this machine's node over TCP without an access
	// token. Root would have used the node's Unix socket, which needs none.
	Anonymous bool
}

// Line formats err. If sudo is the fix, the line starts with that. Other advice follows the cause.
func Line(err error, in Invocation) string {
	line := plain(err)
	if display.ContainsToken([]byte(line)) { // the user has passed it in the wrong place
		return Redact(line) + "; a token does not belong there: --token-file takes the path of a file with the token. To pass an access token itself, set MESHKV_ACCESS_TOKEN"
	}
	if first := sudo(err, line, in); first != "" {
		return first + ": " + line
	}
	if fix := cmp.Or(forConnection(err, line), forSuffix(line), forClass(err, line, in.Command)); fix != "" {
		return line + "; " + fix
	}
	return line
}

// Redact removes access tokens and join tokens from a message that may quote the user's input.
func Redact(message string) string { return string(display.RedactTokens([]byte(message))) }

// internals matches the steps and system calls in a message that mean nothing to a user.
var internals = regexp.MustCompile(`: (create session|(listen|dial) (tcp|udp|unix)[46]? \S+(: bind|: connect|: connectex)?): `)

// quotedOpen matches the system call in a file error that a usage error quotes.
var quotedOpen = regexp.MustCompile(`(^|: )open (\S+: )`)

// noStrongKeyspace matches a node's advice for a missing strong keyspace, which fits any protocol.
var noStrongKeyspace = regexp.MustCompile(`(\S+): create it with mode strong$`)

// rewordings replaces the parts of a message that are meant for Go programmers, or repeat its class.
var rewordings = strings.NewReplacer(
	": mesh: unknown member", ": unknown member",
	"set DialOptions.RootCAs to the certificate", "set --ca-file or MESHKV_CA_FILE to a file with the certificate",
	"(Strong.Txn or POST /v1/txn)", "('meshkv txn'), or an eventual keyspace",
	"nothing suitable is free: nothing suitable is free in the pool", "nothing suitable is free in the pool",
)

// plain returns the text of err as one line, in the terms of the command line.
func plain(err error) string {
	line := err.Error()
	if path := (*fs.PathError)(nil); errors.As(err, &path) {
		line = strings.Replace(line, path.Error(), path.Path+": "+path.Err.Error(), 1)
	} else if errors.As(err, new(*usererr.UsageError)) {
		line = quotedOpen.ReplaceAllString(line, "$1$2")
	}
	if errors.Is(err, client.ErrNoQuorum) || errors.Is(err, client.ErrTimeout) || errors.Is(err, client.ErrUnavailable) {
		line = strings.ReplaceAll(line, ": "+context.DeadlineExceeded.Error(), "") // the line already has a cause
	}
	line = internals.ReplaceAllString(display.OneLine(line), ": ")
	line = rewordings.Replace(line)
	return noStrongKeyspace.ReplaceAllString(line, "$1; 'meshkv keyspace create $1 --mode strong' creates it")
}

// sudo returns the advice to use sudo, if root would not get err.
func sudo(err error, line string, in Invocation) string {
	// These errors have their cause only as text. Others with that text come from the node's own files.
	local := errors.As(err, new(*usererr.UsageError)) || errors.Is(err, client.ErrUnavailable) && strings.Contains(line, remote.UnixScheme)
	switch {
	case !in.CanSudo, strings.Contains(line, "sudo"):
	case errors.Is(err, client.ErrDenied) && in.Anonymous:
		return "on a node of a secured cluster, run the command with sudo"
	case errors.Is(err, fs.ErrPermission), local && strings.Contains(line, ": "+fs.ErrPermission.Error()):
		return "run the command with sudo"
	}
	return ""
}

// packagedService follows an error that advises the agent's flags --init and --join.
const packagedService = "for the packaged service, run 'sudo meshkv init' or 'sudo meshkv join TOKEN@HOST' instead of passing --init or --join"

// suffixes maps a cause to its fix. A cause is matched as text, because it may come from a node or be
// quoted in a usage error. It must end the line, so a message that has its own advice gets no other.
var suffixes = [][2]string{
	{"no such file or directory", "check the path, and create any directory that is missing"},
	{"The system cannot find the file specified.", "check the path"},
	{"The system cannot find the path specified.", "check the path, and create any directory that is missing"},
	{"not a directory", "a part of the path is a file, so check the path"},
	{"is a directory", "name a file instead"},
	{"is a directory, not a file", "add a file name to the path"},
	{"permission denied", "give this user access, or choose another path"},
	{"read-only file system", "choose a path on a writable file system"},
	{"no space left on device", "free some space, or choose a path on another disk"},
	{"There is not enough space on the disk.", "free some space, or choose a path on another disk"},
	{"Access is denied.", "give this user access, or choose another path"},
	{"disk quota exceeded", "free some space, or choose a path on another disk"},
	{"too many open files", "raise the limit with 'ulimit -n', or with LimitNOFILE under systemd"},
	{"source: connection refused", "check the host and port of FROM, and that the server is running"},
	{"destination: connection refused", "check the host and port of TO; an agent needs --redis"},
	{"cannot assign requested address", "use an address that this machine has"},
	{"--insecure if the network is trusted", packagedService},
	{"--insecure if the whole network is trusted", packagedService},
	{"command not found, or not executable", "check the command's name, its permissions and PATH"},
	{"access token: invalid or truncated token", "copy the whole token, which starts with mkvt_ (a join token does not work here); 'meshkv token NAME' on a server issues a new one"},
	{"requires an access token at this address", "write --addr https://HOST, and pass the token with --token-file or MESHKV_ACCESS_TOKEN; 'meshkv token NAME --read KEYSPACE' on a server creates one"},
	{"invalid or truncated token", "copy the whole command that 'meshkv join-token' prints on a server"},
}

func forSuffix(line string) string {
	for _, s := range suffixes {
		if strings.HasSuffix(line, s[0]) {
			return s[1]
		}
	}
	return ""
}

const unknownOutcome = "the write may or may not have been applied: read the key before writing again"

// forClass returns the advice for the class of a node's error.
func forClass(err error, line, command string) string {
	switch {
	case strings.Contains(line, "--bootstrap-servers"), strings.Contains(line, "--keyspaces"): // the message already suggests an action
	case errors.Is(err, client.ErrUnknownOutcome) && strings.Contains(line, client.ErrUnavailable.Error()): // a node sends the cause only as text
		return "a node that the write needs did not answer, and a strong keyspace may have lost its quorum: " +
			"'meshkv doctor' shows which nodes are down; " + unknownOutcome
	case errors.Is(err, client.ErrUnknownOutcome):
		return unknownOutcome
	case errors.Is(err, client.ErrNoQuorum):
		return "a majority of the keyspace's voters is needed: 'meshkv voters KEYSPACE' lists them"
	case errors.Is(err, client.ErrNeedsStrong):
		return "'meshkv keyspace create KEYSPACE --mode strong' creates one"
	case errors.Is(err, client.ErrFull):
		return "deletes still work"
	case errors.Is(err, client.ErrUnavailable):
		if !errors.As(err, new(*usererr.Error)) && !errors.As(err, new(remote.UnreachableError)) { // such a message has its own advice
			return "'meshkv doctor' shows which nodes are down or not ready; --addr selects another node"
		}
	case errors.Is(err, client.ErrTimeout), errors.Is(err, context.DeadlineExceeded):
		return "a larger --timeout allows more time"
	case errors.Is(err, client.ErrJoining):
		return "'meshkv wait' returns when the node is ready"
	case strings.Contains(line, "meshkv "), strings.Contains(line, "did you mean"): // as above
	case strings.Contains(line, "the schema is not valid JSON"):
		return `pass a file with a JSON Schema, such as {"type":"object"}`
	case errors.Is(err, client.ErrPoolExhausted) && command == "pool":
		return "free a block, or widen the range with 'meshkv pool KS/POOL define FIRST LAST'"
	case errors.Is(err, client.ErrNotHeld) && command == "pool":
		return "'meshkv pool KS/POOL ls' lists the blocks and their allocation tokens"
	case errors.As(err, new(*client.ConflictError)):
		return "'meshkv get KS/KEY -o json' prints the current value and version"
	case errors.Is(err, client.ErrWrongType):
		return "'meshkv ls KS/KEY' shows the type"
	case errors.Is(err, client.ErrNotFound):
		return forMissing(err, line, command)
	}
	return ""
}

const (
	listKeys      = "'meshkv ls KEYSPACE' lists the keys"
	listKeyspaces = "'meshkv keyspace ls' lists the keyspaces"
	listMembers   = "'meshkv members' lists the nodes"
)

// listings says where to find the names that a command accepts. A subcommand without an entry
// uses that of its parent.
var listings = map[string]string{
	"get": listKeys, "expire": listKeys, "history": listKeys, "counter": listKeys, "set": listKeys,
	"map": listKeys, "flag": listKeys, "log": listKeys, "bounded": listKeys,
	"keyspace": listKeyspaces, "export": listKeyspaces, "backup": listKeyspaces, "digest": listKeyspaces,
	"force-leave": listMembers, "decommission": listMembers, "bounded transfer": listMembers,
	"voters":           "only strong keyspaces and servers have voters; " + listKeyspaces + ", and " + listMembers,
	"keyspace restore": "'meshkv keyspace ls --removed' lists the removed keyspaces",
	"token":            "'meshkv token' lists the clients",
	"service":          "'meshkv service ls --local' lists the target node's instances and their IDs",
	"service ls":       "'meshkv service ls' without a name or a filter lists the services",
	"locks":            "'meshkv locks ls' lists the locks that are held",
	"pool":             "'meshkv pool KS/POOL define FIRST LAST' creates a pool",
	"files":            "'meshkv files history KS/NAME' lists the pushes",
	"net":              "'meshkv net ls' lists the networks",
}

// forMissing returns the advice for a name that does not exist.
func forMissing(err error, line, command string) string {
	parent, _, _ := strings.Cut(command, " ")
	if command != "keyspace restore" && (errors.Is(err, client.ErrNoKeyspace) || strings.Contains(line, client.ErrNoKeyspace.Error())) {
		return listKeyspaces
	}
	return cmp.Or(listings[command], listings[parent])
}

// Read describes the key at address, which is not a register, and names the command that prints it.
func Read(address string, v client.View) string {
	state, command := "", v.Type.String()+" get"
	switch v.Type {
	case client.TypeFlag, client.TypeInverseFlag:
		state, command = fmt.Sprint(", with the value ", v.Enabled), "flag get"
	case client.TypeCounter, client.TypeBounded:
		state = fmt.Sprint(", with the value ", v.Number)
	case client.TypeSet, client.TypeLog:
		command = v.Type.String() + " ls"
	}
	return fmt.Sprintf("its type is %v%s; to print it, run: meshkv %s %s", v.Type, state, command, display.ShellQuote(address))
}
