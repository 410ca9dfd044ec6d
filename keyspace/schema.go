//go:build !meshkv_lean && !meshkv_noschema

package keyspace

import (
	"bytes"
	"encoding/json"
	"errors"
	"fmt"
	"slices"
	"strconv"
	"strings"

	"github.com/santhosh-tekuri/jsonschema/v6"

	"github.com/meshkv/meshkv/client"
	"github.com/meshkv/meshkv/internal/base/oldmessage"
)

// A Schema is a compiled JSON Schema. It is safe for concurrent use.
type Schema struct{ schema *jsonschema.Schema }

// schemaURL is the base URL for references within a schema. Nothing is loaded from it.
const schemaURL = "meshkv:schema"

// ReadSchema compiles a JSON Schema, using draft 2020-12 unless the schema declares
// another. References may point only to the schema itself and to the standard drafts.
// As that draft specifies, formats are annotations and are not validated. Validation
// time depends on the schema and is not limited.
func ReadSchema(text string) (*Schema, error) {
	doc, err := jsonschema.UnmarshalJSON(strings.NewReader(text))
	if err != nil {
		return nil, fmt.Errorf("%w: %s: %w", client.ErrBadRequest, oldmessage.SchemaNotJSON, err)
	}
	if !numbersInRange(doc) {
		return nil, fmt.Errorf("%w: the schema has a number that is too long or too large to validate against", client.ErrBadRequest)
	}
	c := jsonschema.NewCompiler()
	c.DefaultDraft(jsonschema.Draft2020)
	c.UseLoader(noLoader{})
	if err := c.AddResource(schemaURL, doc); err != nil {
		return nil, fmt.Errorf("%w: cannot load the schema: %w", client.ErrBadRequest, err)
	}
	s, err := c.Compile(schemaURL)
	if err != nil {
		return nil, fmt.Errorf("%w: invalid JSON Schema: %w", client.ErrBadRequest, err)
	}
	return &Schema{s}, nil
}

// noLoader keeps schemas from reading files.
type noLoader struct{}

func (noLoader) Load(string) (any, error) {
	return nil, errors.New("a schema can only refer to itself and to the standard drafts of JSON Schema; inline the referenced definitions")
}

// Check validates value against the schema. The error names the failing schema location
// and reveals nothing about the value.
func (s *Schema) Check(value []byte) error {
	v, err := jsonschema.UnmarshalJSON(bytes.NewReader(value))
	if err != nil {
		return fmt.Errorf("%w: the keyspace has a schema, but the value is not valid JSON", client.ErrBadRequest)
	}
	if !numbersInRange(v) {
		return fmt.Errorf("%w: the value has a number that is too long or too large to be checked against the keyspace's schema", client.ErrBadRequest)
	}
	err = s.schema.Validate(v)
	if err == nil {
		return nil
	}
	var invalid *jsonschema.ValidationError
	if !errors.As(err, &invalid) {
		return fmt.Errorf("%w: the value does not conform to the keyspace's schema", client.ErrBadRequest)
	}
	for len(invalid.Causes) > 0 {
		invalid = invalid.Causes[0]
	}
	_, at, _ := strings.Cut(invalid.SchemaURL, "#")
	place := strings.Join(append([]string{"#" + at}, invalid.ErrorKind.KeywordPath()...), "/")
	return fmt.Errorf("%w: the value does not conform to the keyspace's schema at %s", client.ErrBadRequest, place)
}

// maxNumber limits the length and the exponent of a JSON number. The validator uses
// exact rational arithmetic, and would take minutes or panic on larger numbers.
const maxNumber = 400

// numbersInRange reports whether all numbers in the decoded JSON value v are within
// maxNumber.
func numbersInRange(v any) bool {
	switch v := v.(type) {
	case json.Number:
		_, exponent, has := strings.Cut(strings.ToLower(string(v)), "e")
		n, err := strconv.Atoi(exponent)
		return len(v) <= maxNumber && (!has || err == nil && -maxNumber <= n && n <= maxNumber)
	case []any:
		return !slices.ContainsFunc(v, func(e any) bool { return !numbersInRange(e) })
	case map[string]any:
		for _, e := range v {
			if !numbersInRange(e) {
				return false
			}
		}
	}
	return true
}
