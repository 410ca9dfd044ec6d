package kvfile

import (
	"errors"
	"fmt"
	"regexp"
	"strings"
	"unicode"
)

// cutAssignment splits "[export] KEY = VALUE". The value is everything after the equals sign, including white space.
func cutAssignment(line string) (key, value string, ok bool) {
	key, value, ok = strings.Cut(line, "=")
	key, rest := cutWord(key)
	if key == "export" && rest != "" {
		key, rest = cutWord(rest)
	}
	return key, value, ok && key != "" && rest == ""
}

const markup = `"'<`

// isAmbiguousKey reports whether the text before an equals sign could also be part of a table row or of markup.
func isAmbiguousKey(key string) bool {
	return strings.ContainsAny(key, string(commonDelimiters)+markup)
}

const envOrPlain = "quote the value, or pass --format env or --format plain to choose a syntax"

// readEnv reads a .env file. Unless the user passed --format env, it rejects ambiguous
// lines. A line is ambiguous if .env parsers disagree about it, or if they would not
// store its literal text.
func (r *reader) readEnv(lines []string) error {
	var comments, references tally
	defined := make(map[string]bool)
	for i := 0; i < len(lines); i++ {
		if isBlankOrComment(lines[i]) {
			continue
		}
		key, text, ok := cutAssignment(lines[i])
		switch trimmed := strings.TrimSpace(lines[i]); {
		case trimmed[0] == '[' && trimmed[len(trimmed)-1] == ']':
			return atLine(i+1, errSection)
		case !ok:
			return atLine(i+1, errors.New("expected KEY=VALUE; start a comment with #, and quote a value that spans lines"))
		case r.Format == "" && strings.ContainsAny(key, markup):
			return atLine(i+1, fmt.Errorf("the key %.60q contains a quote or markup; pass --format env if that is intended", key))
		}
		v, err := parseEnvValue(text, lines[i+1:])
		if value := strings.TrimSpace(text); err != nil && r.Format == "" && startsWithQuotedWord(value) {
			v, err = envValue{raw: value}, nil
		}
		if err == nil && r.Format == "" {
			err = v.checkUnambiguous(defined)
		}
		if err != nil {
			return atLine(i+1, err)
		}
		if v.comment != "" && v.quote == 0 && r.Format == "" {
			comments.add(i + 1)
		}
		if v.quote == 0 && r.Format == "" && findReference(v.raw, defined) != "" {
			references.add(i + 1)
		}
		if err := r.emit(Record{Line: i + 1, Key: key, Value: []byte(v.text())}); err != nil {
			return err
		}
		defined[key] = true
		i += strings.Count(v.raw, "\n")
	}
	r.noteTally(comments, `dropped the comment after " #"; --format plain keeps it as part of the value`)
	r.noteTally(references, "the value is stored as written; variables and commands in it are not expanded")
	return nil
}

var errSection = errors.New("sections of INI and TOML files are not supported; remove the line, and make the section name a prefix of each key")

// An envValue is the right-hand side of an assignment.
type envValue struct {
	raw     string // the value without its quotes, with escapes intact
	quote   byte   // the quote character (' or "), or 0 if unquoted
	comment string // trailing comment, including its #
}

// parseEnvValue parses the text after an equals sign. A quoted value may continue on the following lines.
func parseEnvValue(text string, following []string) (envValue, error) {
	trimmed := strings.TrimLeftFunc(text, unicode.IsSpace)
	if trimmed == "" || trimmed[0] != '"' && trimmed[0] != '\'' {
		for i := 1; i < len(text); i++ {
			if text[i] == '#' && (text[i-1] == ' ' || text[i-1] == '\t') {
				return envValue{raw: strings.TrimSpace(text[:i]), comment: strings.TrimSpace(text[i:])}, nil
			}
		}
		return envValue{raw: strings.TrimSpace(text)}, nil
	}
	quote, line := trimmed[0], trimmed[1:]
	var parts []string
	end := closingQuote(line, quote)
	for ; end < 0; end = closingQuote(line, quote) {
		if len(following) == 0 {
			return envValue{}, fmt.Errorf("the value has no closing %c; add it, or pass --format plain to keep quotes as part of values", quote)
		}
		parts, line, following = append(parts, line), following[0], following[1:]
	}
	rest := strings.TrimSpace(line[end+1:])
	if rest != "" && rest[0] != '#' {
		return envValue{}, fmt.Errorf("text follows the closing %c of the value; check for a missing or unescaped quote, or pass --format plain to keep quotes as part of values", quote)
	}
	return envValue{raw: strings.Join(append(parts, line[:end]), "\n"), quote: quote, comment: rest}, nil
}

// startsWithQuotedWord reports whether only the first word of a value is quoted, as in a command
// line such as "/opt/my app" --verbose.
func startsWithQuotedWord(value string) bool {
	end := closingQuote(value[1:], value[0]) + 1
	return end > 0 && strings.HasPrefix(value[end+1:], " ")
}

// closingQuote returns the index of the first unescaped quote, or -1. Single quotes have no escapes.
func closingQuote(line string, quote byte) int {
	for i := 0; i < len(line); i++ {
		switch {
		case line[i] == quote:
			return i
		case line[i] == '\\' && quote == '"':
			i++
		}
	}
	return -1
}

var (
	unescaper = strings.NewReplacer(`\\`, `\`, `\"`, `"`, `\$`, `$`, `\n`, "\n", `\r`, "\r", `\t`, "\t")
	// escapeRemover deletes all known escape sequences, so that any remaining backslash
	// starts an unknown one.
	escapeRemover = strings.NewReplacer(`\\`, "", `\"`, "", `\$`, "", `\n`, "", `\r`, "", `\t`, "")
	windowsPath   = regexp.MustCompile(`^[A-Za-z]:\\[^\\]`)
	// windowsDirectory matches C:\ and \\host\share\, whose final backslash does not continue the line.
	windowsDirectory = regexp.MustCompile(`^([A-Za-z]:|\\)(\\.*\S)?\\$`)
	reference        = regexp.MustCompile(`\$(\{[^}]*\}|\([^)]*\)|\w+)`)
)

func (v envValue) text() string {
	if v.quote == '"' {
		return unescaper.Replace(v.raw)
	}
	return v.raw
}

// checkUnambiguous rejects a value that has more than one plausible reading. The map
// defined holds the keys of the preceding lines.
func (v envValue) checkUnambiguous(defined map[string]bool) error {
	switch {
	case v.quote == '\'':
		return nil
	case v.quote == '"':
		unescaped := escapeRemover.Replace(v.raw)
		if strings.Contains(unescaped, `\`) || windowsPath.MatchString(v.raw) {
			return errors.New(`cannot tell whether the backslashes in the value are escapes; use single quotes to keep them, or pass --format env to replace \n, \r, \t, \", \$ and \\`)
		}
		if ref := findReference(unescaped, defined); ref != "" {
			return fmt.Errorf("the value contains %.40q, but variables and commands are not expanded; replace it, or use single quotes or --format env to store it as written", ref)
		}
	case v.comment != "" && (len(v.comment) > 1 && !strings.ContainsAny(v.comment[1:2], " \t#") || strings.Count(v.raw, `"`)%2 == 1):
		return errors.New("cannot tell whether the # starts a comment or belongs to the value; " + envOrPlain)
	case v.raw == "=":
		return errors.New("the value is only =, so the line may be the end of an unquoted multi-line value; " + envOrPlain)
	case strings.HasSuffix(v.raw, `\`) && !windowsDirectory.MatchString(v.raw):
		return errors.New("the value ends with a backslash, but continuation lines are not supported; " + envOrPlain)
	}
	return nil
}

// findReference returns the first variable or command that a shell would expand in text, or "".
func findReference(text string, defined map[string]bool) string {
	for _, m := range reference.FindAllStringSubmatch(text, -1) {
		// Passwords and hashes often contain $WORD by chance. Treat it as a variable
		// only if the file defines WORD.
		if name := m[1]; name[0] == '{' || name[0] == '(' || defined[name] {
			return m[0]
		}
	}
	return ""
}
