// Package oldmessage recognizes the errors that released versions report only as text. Those sentences
// cannot change anymore. Errors of this version must be matched with errors.Is or errors.AsType.
package oldmessage

import "strings"

// A Message is a part of an error's text, as some released version sends it.
type Message string

// The messages.
const (
	UnknownRoute     Message = "no such path"
	UnknownOperation Message = "does not know"
	PeersOnly        Message = "is for nodes of the cluster" // an operation that a later version has opened to clients
	UnknownVerb      Message = "unknown verb"
	UnknownMeta      Message = `unknown field "meta"`
	UnknownUndo      Message = `unknown field "undo"`
	ServerBefore03   Message = "needs version 0.3 at every server"
)

// In reports whether err has the message. err may be nil.
func (m Message) In(err error) bool { return err != nil && strings.Contains(err.Error(), string(m)) }
