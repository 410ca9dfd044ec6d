package problem

import (
	"cmp"
	"slices"
	"strings"
)

// A warningForm says how problems with one code appear in the interfaces that predate
// codes. Scripts and older versions of "meshkv doctor" depend on these values.
type warningForm struct {
	code      Code
	separator string // between the cause and the fix in a sentence
	kind      string // see Kind
	name      string // see Name; may contain {subject}, {cause} and {sentence}
}

// warningForms lists the codes whose form is not the default of formOf. If codes share a
// name, FromWarning chooses the first.
var warningForms = []warningForm{
	{NotReached, ": ", "not", "not reached"},
	{NoUDP, ": ", "no", "no UDP"},
	{MTU, ": ", "MTU", "MTU"},
	{Address, ": ", "address", "address of {subject}"},
	{OwnAddress, ": ", "own", "own address"},
	{AddressLost, ". ", "own", "own address"},
	{NameConflict, ": ", "name", "name"},

	{Majority, ". ", "majority", "majority {subject}"},
	{FewServers, "; ", "servers", "servers"},
	{Bootstrap, "; ", "strong", "strong keyspaces cannot begin"},
	{NoPlacementTable, ". ", "strong", "strong keyspaces cannot begin"},
	{Healing, "; ", "warning", "{sentence}"},
	{SecondTable, "; ", "warning", "{sentence}"},
	{SecondCluster, ": ", "this", "{cause}"},
	{RaftStalled, "; ", "warning", "{sentence}"},
	{WritesLost, "; ", "warning", "{sentence}"},
	{ReplicaDamaged, ". ", "warning", "{sentence}"},

	{DiskFull, "; ", "disk_full", "disk"},
	{Files, ": ", "files", "descriptors"},
	{Memory, "; ", "memory", "memory"},

	{Certificate, "; ", "certificate", "certificate"},
	{CAExpiry, ": ", "authority", "authority expiry"},
	{CAReplacement, "; ", "authority", "authority"},
	{Readmission, ": ", "servers", "servers that readmit"},
	{Permissive, "; ", "permissive", "permissive"},
	{PlainMembers, ": ", "plain", "plain members"},
	{PlainClients, ": ", "plain", "plain clients"},
	{LocalClients, ": ", "local", "local clients"},

	{Keyspace, "; ", "keyspace", "keyspace {subject}"},
	{InitialSync, ". ", "keyspace", "keyspace {subject}"},
	{WritesAhead, "; ", "keyspace", "keyspace {subject}"},
	{MassDeletion, "; ", "keyspace", "keyspace {subject}"},
	{ValueMissing, "; ", "keyspace", "keyspace {subject}"},
	{HashesRepaired, "; ", "keyspace", "keyspace {subject}"},
	{Schema, "; ", "keyspace", "keyspace {subject}"},
	{Diverged, "; ", "keyspace", "keyspace {subject}"},
	{Shadowed, ": ", "keyspace", "{cause}"},
}

func formOf(p Problem) warningForm {
	if i := slices.IndexFunc(warningForms, func(f warningForm) bool { return f.code == p.Code }); i >= 0 {
		return warningForms[i]
	}
	f := warningForm{p.Code, ": ", string(p.Code), string(p.Code)}
	if p.Subject != "" {
		f.name += " {subject}"
	}
	return f
}

// String returns the cause and the fix as one sentence, as in client.Status.Warnings.
func (p Problem) String() string {
	if p.Fix == "" {
		return p.Cause
	}
	return p.Cause + formOf(p).separator + p.Fix
}

// Kind returns the kind of p in the output of "meshkv doctor".
func Kind(p Problem) string { return formOf(p).kind }

// Name returns the name of p in client.Diagnosis.Causes, such as "member host-3".
func Name(p Problem) string {
	return strings.NewReplacer("{subject}", p.Subject, "{cause}", p.Cause, "{sentence}", p.String()).Replace(formOf(p).name)
}

// FromWarning reconstructs a problem from the sentence and the name that a node of
// version 0.3 or earlier reports. Version 0.1.0 reports no name.
//
// It is the only function that parses the text of a problem. It guesses from punctuation
// where the fix starts, and may guess wrong.
func FromWarning(sentence, name string) Problem {
	p := Problem{Cause: sentence}
	p.Code, p.Subject = parseName(cmp.Or(name, sentence), sentence)
	candidates := []int{strings.Index(sentence, ". "), strings.LastIndex(sentence, ": "), strings.LastIndex(sentence, "; ")}
	if strings.HasPrefix(sentence, "keyspace ") { // these sentences have colons that start no fix
		candidates = slices.Delete(candidates, 1, 2)
	}
	for _, i := range candidates {
		if i > 0 {
			p.Cause, p.Fix = sentence[:i], sentence[i+len(". "):]
			break
		}
	}
	return p
}

// parseName is the inverse of Name.
func parseName(name, sentence string) (code Code, subject string) {
	if name == sentence {
		return Warning, sentence
	}
	for _, f := range warningForms {
		prefix, hasSubject := strings.CutSuffix(f.name, "{subject}")
		if subject, ok := strings.CutPrefix(name, prefix); ok && (hasSubject || subject == "") {
			return f.code, subject
		}
	}
	word, subject, _ := strings.Cut(name, " ")
	return Code(word), subject
}
