// Package oldmessage is the only code that may search or edit the text of an error.
//
// It recognizes the errors that released versions of meshkv, and of the programs and libraries that it uses, report
// only as text. Those sentences cannot change anymore. Errors that this process makes must be matched with errors.Is
// or errors.AsType. [Render], [SameText] and [Redact] accept any error, because they do not depend on its wording.
package oldmessage

import (
	"regexp"
	"strings"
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

// The messages of other programs and libraries, which export no error for them.
const (
	StoreLacksKey    Message = "not found" // a raft.StableStore; Raft itself recognizes it by this text
	NoIptablesTable  Message = "does not exist"
	NoNftables       Message = "not supported"
	FilterTooComplex Message = "max number of expr" // go-bexpr
	OtherTLSProtocol Message = "tls: no application protocol"
	UnknownJSONField Message = "json: unknown field "
)

// missingChain matches the errors of each variant of iptables about a chain that Docker creates only when it starts.
var missingChain = regexp.MustCompile(`DOCKER.*: (Chain 'DOCKER[^']*' does not exist|No chain/target/match by that name|Couldn't load target .DOCKER[^']*')`)

// In reports whether err has the message. err may be nil.
func (m Message) In(err error) bool { return err != nil && strings.Contains(err.Error(), string(m)) }

// Is reports whether the message is the whole text of err. err may be nil.
func (m Message) Is(err error) bool { return err != nil && err.Error() == string(m) }

// After returns the text of err that follows the message, and whether err has the message.
func (m Message) After(err error) (rest string, found bool) {
	_, rest, found = strings.Cut(err.Error(), string(m))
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

// Render returns the text of err, with another text for some of the errors in its tree. If text returns
// true for an error, its result stands for that error, including its causes. The errors that wrap it keep their own words.
func Render(err error, text func(error) (string, bool)) string {
	if s, ok := text(err); ok {
		return s
	}
	var causes []error
	switch err := err.(type) {
	case interface{ Unwrap() error }:
		causes = []error{err.Unwrap()}
	case interface{ Unwrap() []error }:
		causes = err.Unwrap()
	}
	s := err.Error()
	for _, cause := range causes {
		if cause != nil {
			s = strings.Replace(s, cause.Error(), Render(cause, text), 1)
		}
	}
	return s
}

// SameText reports whether a and b are both nil, or print the same. It serves to avoid repeating a message.
func SameText(a, b error) bool {
	if a == nil || b == nil {
		return a == b
	}
	return a.Error() == b.Error()
}

// Redact returns the text of err, with placeholder wherever it quotes secret.
func Redact(err error, secret, placeholder string) string {
	return strings.ReplaceAll(err.Error(), secret, placeholder)
}
