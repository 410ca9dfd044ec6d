//go:build meshkv_lean || meshkv_noschema

package keyspace

// A Schema is a placeholder in a build without JSON Schema.
type Schema struct{}

// ReadSchema fails in a build without JSON Schema.
func ReadSchema(string) (*Schema, error) {
	return nil, errNoSchemaSupport("a schema must be checked before it is set")
}

// Check fails in a build without JSON Schema.
func (*Schema) Check([]byte) error { return errNoSchemaSupport("the value must match a schema") }
