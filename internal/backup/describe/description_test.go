package describe

import (
	"reflect"
	"testing"

	"github.com/meshkv/meshkv/client"
)

// A new setting fails this test unless a change can assign it and clear it.
func TestDifferenceCoversEverySetting(t *testing.T) {
	for field := range reflect.TypeFor[client.KeyspaceSettings]().Fields() {
		var zero, set client.KeyspaceSettings
		switch v := reflect.ValueOf(&set).Elem().FieldByIndex(field.Index); v.Kind() {
		case reflect.Bool:
			v.SetBool(true)
		case reflect.String:
			v.SetString("x")
		default:
			v.SetInt(1)
		}
		for _, pair := range [][2]client.KeyspaceSettings{{zero, set}, {set, zero}} {
			got := reflect.ValueOf(difference(pair[0], pair[1])).FieldByName(field.Name)
			want := reflect.ValueOf(pair[1]).FieldByName(field.Name)
			if got.IsNil() || !got.Elem().Equal(want) {
				t.Errorf("%s: the change does not assign %v", field.Name, want)
			}
		}
		if change := difference(set, set); !change.Empty() {
			t.Errorf("%s: equal settings give the change %+v", field.Name, change)
		}
	}
}

// A new option of "keyspace create" fails this test until a description has it.
func TestDescriptionCoversSpec(t *testing.T) {
	for field := range reflect.TypeFor[client.KeyspaceSpec]().Fields() {
		if _, ok := reflect.TypeFor[Description]().FieldByName(field.Name); !ok && field.Name != "Name" {
			t.Errorf("Description lacks KeyspaceSpec.%s", field.Name)
		}
	}
}
