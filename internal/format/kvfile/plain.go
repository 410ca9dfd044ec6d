package kvfile

import (
	"encoding/json"
	"errors"
	"fmt"
	"regexp"
	"slices"
	"strings"
	"sync"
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

// tableDelimiters returns the delimiters at which the lines seem to be split into the cells of a
// table, so that splitting them at the first space would be wrong. Values of KEY VALUE lines may
// contain any delimiter, so it must occur in at least half of the lines, and there must be a
// further sign: a header, a first word that contains it or is repeated, or a third column.
func tableDelimiters(lines []string) (found string) {
	for _, c := range commonDelimiters {
		count, sign, keys := 0, len(lines) > 1 && isHeader(lines[0], c) && !isHeader(lines[1], c), make(map[string]bool)
		for _, line := range lines {
			key, value := cutWord(line)
			if !strings.ContainsRune(strings.TrimSpace(line), c) {
				continue
			}
			count++
			sign = sign || strings.ContainsRune(key, c) || keys[key] || c == '\t' && strings.ContainsRune(value, c) && !isSingleValue(value)
			keys[key] = true
		}
		if sign && 2*count >= len(lines) {
			found += string(c)
		}
	}
	return found
}

var columnName = sync.OnceValue(func() *regexp.Regexp { return regexp.MustCompile(`^\s*\p{Lu}[\pL _.-]*$`) })

// isHeader reports whether line consists of capitalized names that c separates.
func isHeader(line string, c rune) bool {
	cells := strings.Split(strings.TrimSpace(line), string(c))
	return len(cells) > 1 && !slices.ContainsFunc(cells, func(cell string) bool { return !columnName().MatchString(cell) })
}

// shellAssignment matches the assignments of shells other than sh.
var shellAssignment = regexp.MustCompile(`^\s*(?i:set|setx|export|declare( -\w+)?)\s+\w+=`)

// checkKeyValueLine returns an error if reading a line as KEY VALUE would be a mistake. The
// argument delimiters is the result of tableDelimiters for the file.
func checkKeyValueLine(line string, first bool, delimiters string) error {
	key, value := cutWord(line)
	second, _ := cutWord(value)
	switch {
	case key[0] == '{' || key[0] == '[':
		return errors.New("the line looks like JSON, but the lines above it do not; remove everything above the JSON, including comments")
	case strings.HasPrefix(key, "```"):
		return errors.New("the line is a Markdown code fence; remove it and the closing one")
	case key[0] == '<':
		return errors.New("the file looks like XML or HTML, which is not supported; convert it to CSV or JSON")
	case key == "---", key == "-", strings.HasSuffix(key, ":"), second == ":":
		return errors.New(`the file looks like YAML, which is not supported; write KEY=VALUE, or convert it with "yq -o json"`)
	case strings.ContainsAny(strings.TrimSpace(line), delimiters):
		return errors.New("the file looks like a table without a key,value header; " + tableHint + ", or --format plain for KEY VALUE lines")
	case value == "":
		return errNoValue(key)
	case first && strings.EqualFold(second, "value") && (second != "value" || key == "key" || key == "name"):
		return errors.New(`the line looks like the header of a space-aligned table; use CSV, or the output of "meshkv ls -o json" or "meshkv export"`)
	case strings.Contains(key, "="), value[0] == '=', shellAssignment.MatchString(line), strings.IndexAny(key, `"'`) == 0, isQuoted(value),
		!isSingleValue(value) && (strings.Contains(value, " # ") || strings.Contains(value, `,"`) && strings.Count(value, `"`)%2 == 1):
		return errors.New("cannot tell where the key and the value start and end; write KEY=VALUE, or pass --format plain to use the first word as the key and the rest as the value")
	}
	return nil
}

// isQuoted reports whether text starts and ends with the same quote.
func isQuoted(text string) bool {
	return len(text) > 1 && (text[0] == '"' || text[0] == '\'') && text[len(text)-1] == text[0]
}
