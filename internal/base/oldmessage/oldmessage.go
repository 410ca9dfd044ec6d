// Package oldmessage is the only code that may search or edit the text of an error.
//
// It recognizes the errors that released versions of meshkv, and of the programs and libraries that it uses, report
// only as text. Those sentences cannot change anymore. Errors that this process makes must be matched with errors.Is
// or errors.AsType. [Render], [SameText] and [Redact] accept any error, because they do not depend on its wording.
package oldmessage

import (
	"errors"
	"regexp"
	"strings"
	"syscall"
)

// A Message is a part of an error's text, as some released version sends it.
type Message string

// The messages of meshkv.
const (
	UnknownRoute     Message = "no such path"
	UnknownOperation Message = "does not know"
	PeersOnly        Message = "is for nodes of the cluster" // an operation that a later version has opened to clients
	UnknownVerb      Message = "unknown verb"
	UnknownMeta      Message = `unknown field "meta"`
	UnknownUndo      Message = `unknown field "undo"`
	ServerBefore03   Message = "needs version 0.3 at every server"
	MalformedCommand Message = "malformed command"
)

// The messages that this version still sends. Each source builds its text from the constant, or has a test.
const (
	CreateStrong    Message = "create it with mode strong"
	TxnAPIs         Message = "(Strong.Txn or POST /v1/txn)"
	SchemaNotJSON   Message = "the schema is not valid JSON"
	NoKeyspace      Message = "not found: no such keyspace"
	NotReachable    Message = "node not reachable"
	NoQuorum        Message = "no quorum"
	TooManyRemovals Message = "batch is too large: it removes more than"
	Deadline        Message = ": context deadline exceeded"
)

// The names that mark a node's message as having its own advice. Unlike sentences, they never change.
const (
	AnyCommand       Message = "meshkv "
	Sudo             Message = "sudo"
	BootstrapServers Message = "--bootstrap-servers"
	Keyspaces        Message = "--keyspaces"
)

// ReadyAlone is in a node's reasons for not being ready once it has given up waiting for its first peer.
const ReadyAlone Message = "--ready-alone"

// The messages of other programs and libraries, which export no error for them.
const (
	StoreLacksKey    Message = "not found" // a raft.StableStore; Raft itself recognizes it by this text
	NoIptablesTable  Message = "does not exist"
	NoNftables       Message = "not supported"
	FilterTooComplex Message = "max number of expr" // go-bexpr
	OtherTLSProtocol Message = "tls: no application protocol"
	UnknownJSONField Message = "json: unknown field "
	InvalidTOMLFloat Message = "Invalid float value: "
	DuplicateTOMLKey Message = "has already been defined"
)

// missingChain matches the errors of each variant of iptables about a chain that Docker creates only when it starts.
var missingChain = regexp.MustCompile(`DOCKER.*: (Chain 'DOCKER[^']*' does not exist|No chain/target/match by that name|Couldn't load target .DOCKER[^']*')`)

// In reports whether err has the message. err may be nil.
func (m Message) In(err error) bool { return err != nil && strings.Contains(err.Error(), string(m)) }

// InText is like In, for a message that a node has sent as a string.
func (m Message) InText(text string) bool { return strings.Contains(text, string(m)) }

// Is reports whether the message is the whole text of err. err may be nil.
func (m Message) Is(err error) bool { return err != nil && err.Error() == string(m) }

// Cut returns the text of err before and after the message, and whether err has the message.
func (m Message) Cut(err error) (before, after string, found bool) {
	return strings.Cut(err.Error(), string(m))
}

// After returns the text of err that follows the message, and whether err has the message.
func (m Message) After(err error) (rest string, found bool) {
	_, rest, found = m.Cut(err)
	return rest, found
}

// MissingDockerChain returns the part of err that says so, if iptables lacks a chain of Docker, and otherwise "".
func MissingDockerChain(err error) string {
	if m := missingChain.FindStringSubmatch(err.Error()); m != nil {
		return m[1]
	}
	return ""
}

// Detail returns the text of err without the class at its start, for a message that names the class itself.
// Every released version sends class and detail as one text, so a peer's error has no field for the latter.
func Detail(err error, class string) string { return strings.TrimPrefix(err.Error(), class+": ") }

// Without is like Detail, for an error that several layers may have wrapped in the same class.
func Without(err error, class string) string { return strings.ReplaceAll(err.Error(), class+": ", "") }

// A NodeError is an error that a node has sent to a client. It has a class, but its cause is only text.
type NodeError interface {
	error
	SentByNode()
}

// FromNode returns the [NodeError] in the tree of err, or nil.
func FromNode(err error) NodeError {
	sent, _ := errors.AsType[NodeError](err)
	return sent
}

// errnos maps the messages of Unix and Windows to POSIX errors.
var errnos = map[string]syscall.Errno{
	"no such file or directory":                  syscall.ENOENT,
	"The system cannot find the file specified.": syscall.ENOENT,
	"The system cannot find the path specified.": syscall.ENOENT,
	"not a directory":                            syscall.ENOTDIR,
	"is a directory":                             syscall.EISDIR,
	"permission denied":                          syscall.EACCES,
	"Access is denied.":                          syscall.EACCES,
	"read-only file system":                      syscall.EROFS,
	"no space left on device":                    syscall.ENOSPC,
	"There is not enough space on the disk.":     syscall.ENOSPC,
	"disk quota exceeded":                        syscall.EDQUOT,
	"too many open files":                        syscall.EMFILE,
	"cannot assign requested address":            syscall.EADDRNOTAVAIL,
}

// Errno returns the error of the node's operating system that ends its message, or nil.
func Errno(err NodeError) error {
	for text, errno := range errnos {
		if strings.HasSuffix(err.Error(), text) {
			return errno
		}
	}
	return nil
}

var (
	// internalSteps matches the steps and system calls in a node's message that mean nothing to a user.
	internalSteps = regexp.MustCompile(`: (create session|(listen|dial) (tcp|udp|unix)[46]? \S+(: bind|: connect|: connectex)?): `)
	// createStrong matches a node's advice for a missing strong keyspace, which fits any protocol.
	createStrong = regexp.MustCompile(`(\S+): ` + string(CreateStrong) + `$`)
	// cliWords replaces the parts of a node's message that are meant for Go programmers, or repeat its class.
	cliWords = strings.NewReplacer(
		": mesh: unknown member", ": unknown member",
		string(TxnAPIs), "('meshkv txn'), or an eventual keyspace",
		"nothing suitable is free: nothing suitable is free in the pool", "nothing suitable is free in the pool",
	)
)

// ForCLI returns a node's message in the terms of the command line, and without the given parts.
func ForCLI(err NodeError, omit ...Message) string {
	text := err.Error()
	for _, m := range omit {
		text = strings.ReplaceAll(text, string(m), "")
	}
	text = cliWords.Replace(internalSteps.ReplaceAllString(text, ": "))
	return createStrong.ReplaceAllString(text, "$1; 'meshkv keyspace create $1 --mode strong' creates it")
}

// flagOrQuote matches a flag with the character before it, user input in double quotes, or a command in single quotes.
var flagOrQuote = regexp.MustCompile(`(?:^|[ (])--(?:join TOKEN@HOST|[\w-]+)|"(?:[^"\\]|\\.)*"|'meshkv [^']*'`)

// ReplaceFlags replaces each flag in a node's message with the result of replace. "--join TOKEN@HOST" counts
// as one flag. Quoted user input and quoted commands stay as they are.
func ReplaceFlags(message string, replace func(flag string) string) string {
	return flagOrQuote.ReplaceAllStringFunc(message, func(match string) string {
		flag := strings.TrimLeft(match, " (")
		if !strings.HasPrefix(flag, "--") {
			return match
		}
		return strings.TrimSuffix(match, flag) + replace(flag)
	})
}

// Render returns the text of err, with another text for some of the errors in its tree. If text returns true
// for an error, its result stands for that error, including its causes. The errors that wrap it keep their
// own words. An empty result omits the error, and the colon before it.
func Render(err error, text func(error) (string, bool)) string {
	s := err.Error()
	for queue := []error{err}; len(queue) > 0; queue = queue[1:] {
		e := queue[0]
		switch other, ok := text(e); {
		case !ok:
			queue = append(queue, causes(e)...)
		case other == "":
			s = strings.Replace(s, ": "+e.Error(), "", 1)
		default:
			s = strings.Replace(s, e.Error(), other, 1)
		}
	}
	return s
}

// causes returns the errors that err wraps directly.
func causes(err error) []error {
	if joined, ok := err.(interface{ Unwrap() []error }); ok {
		return joined.Unwrap()
	}
	if cause := errors.Unwrap(err); cause != nil {
		return []error{cause}
	}
	return nil
}

// SameText reports whether a and b are both nil, or print the same. It serves to avoid repeating a message.
func SameText(a, b error) bool {
	if a == nil || b == nil {
		return a == b
	}
	return a.Error() == b.Error()
}

// StartsWith reports whether the text of err starts with that of its cause.
func StartsWith(err, cause error) bool { return strings.HasPrefix(err.Error(), cause.Error()) }

// Redact returns the text of err, with placeholder wherever it quotes secret.
func Redact(err error, secret, placeholder string) string {
	return strings.ReplaceAll(err.Error(), secret, placeholder)
}
