package kvfile

import (
	"encoding/json"
	"errors"
	"fmt"
	"regexp"
	"slices"
	"strings"
	"unicode"
)

// readPlain reads KEY=VALUE or KEY VALUE without interpreting the value. The first line decides between the two forms.
func (r *reader) readPlain(lines []string) error {
	first, equals := 0, false
	for i, line := range lines {
		if isBlankOrComment(line) {
			continue
		}
		key, value, assigns := cutAssignment(line)
		if first == 0 {
			first, equals = i+1, assigns
		}
		switch {
		case assigns != equals:
			return atLine(i+1, fmt.Errorf("this line and line %d use different forms (KEY=VALUE and KEY VALUE); use one form throughout the file", first))
		case !equals:
			if key, value = cutWord(line); value == "" {
				return atLine(i+1, errNoValue(key))
			}
		}
		if err := r.emit(Record{Line: i + 1, Key: key, Value: []byte(strings.TrimSpace(value))}); err != nil {
			return err
		}
	}
	return nil
}

func errNoValue(key string) error {
	return fmt.Errorf("%.60q has no value; write KEY=VALUE, or KEY= for an empty value", key)
}

// cutWord splits a line after its first word.
func cutWord(line string) (word, rest string) {
	line = strings.TrimSpace(line)
	if i := strings.IndexFunc(line, unicode.IsSpace); i >= 0 {
		return line[:i], strings.TrimSpace(line[i:])
	}
	return line, ""
}

const tableHint = "name the key and value columns with --columns NAME,NAME, or pass --columns 1,2 if the table has no header"

var urlOrBase64 = regexp.MustCompile(`^(\w+://[^\s,;|]+|[\w+/-]{16,}==?)$`)

// isSingleValue reports whether text is recognizably one value, whatever separators it contains: JSON, a URL or base64.
func isSingleValue(text string) bool {
	return urlOrBase64.MatchString(text) || strings.IndexAny(text, "{[") == 0 && json.Valid([]byte(text))
}

// isTabSeparated reports whether every line is a key and a value separated by tabs, and
// the first line is clearly data rather than a header.
func isTabSeparated(lines []string) bool {
	for i, line := range lines {
		key, value := cutWord(line)
		if value == "" || strings.Contains(value, "\t") || !strings.HasPrefix(strings.TrimSpace(line), key+"\t") {
			return false
		}
		if i == 0 && !unicode.IsDigit(rune(value[0])) && !isSingleValue(value) {
			return false
		}
	}
	return true
}

// suspectSeparators returns the characters that might be the file's real separator between
// key and value. If there is one, splitting lines at the first space would be wrong. A
// character is returned if it occurs in at least half of the lines; title lines may lack
// it.
func suspectSeparators(lines []string) (suspect string) {
	if isTabSeparated(lines) {
		return ""
	}
	for _, c := range ",;|=" {
		count := 0
		for _, line := range lines {
			if _, value := cutWord(line); strings.ContainsRune(value, c) && !isSingleValue(value) {
				count++
			}
		}
		if 2*count >= len(lines) {
			suspect += string(c)
		}
	}
	return suspect + "\t"
}

// checkKeyValueLine returns an error unless KEY VALUE is the only plausible reading of
// a line. The argument suspect is the result of suspectSeparators for the file.
func checkKeyValueLine(line string, first bool, suspect string) error {
	key, value := cutWord(line)
	second, _ := cutWord(value)
	isSplitAt := func(c rune) bool {
		return strings.ContainsRune(key, c) || strings.ContainsRune(suspect, c) && strings.ContainsRune(strings.TrimSpace(line), c)
	}
	switch {
	case key[0] == '{' || key[0] == '[':
		return errors.New("the line looks like JSON, but the lines above it do not; remove everything above the JSON, including comments")
	case strings.HasPrefix(key, "```"):
		return errors.New("the line is a Markdown code fence; remove it and the closing one")
	case key[0] == '<':
		return errors.New("the file looks like XML or HTML, which is not supported; convert it to CSV or JSON")
	case key == "---", key == "-", strings.HasSuffix(key, ":"), second == ":":
		return errors.New(`the file looks like YAML, which is not supported; write KEY=VALUE, or convert it with "yq -o json"`)
	case slices.ContainsFunc(commonDelimiters, isSplitAt):
		return errors.New("the file looks like a table without a key,value header; " + tableHint + ", or --format plain for KEY VALUE lines")
	case value == "":
		return errNoValue(key)
	case first && (strings.EqualFold(key, "key") || strings.EqualFold(second, "value")):
		return errors.New(`the line looks like the header of a space-aligned table; use CSV, or the output of "meshkv ls -o json" or "meshkv export"`)
	case isSplitAt('='), strings.IndexAny(key, `"'`) == 0, strings.IndexAny(value, `"'=`) == 0,
		!isSingleValue(value) && (strings.Contains(value, "  ") || strings.Contains(value, " #") || strings.Count(line, `"`)%2 == 1):
		return errors.New("cannot tell where the key and the value start and end; write KEY=VALUE, or pass --format plain to use the first word as the key and the rest as the value")
	}
	return nil
}
