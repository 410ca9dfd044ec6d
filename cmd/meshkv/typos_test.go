package main

import (
	"strings"
	"testing"
	"time"

	"github.com/meshkv/meshkv/internal/testutil/nodetest"
)

// Commands whose result is probably not what the user meant succeed, and say what they did.
func TestLikelyTyposGetANote(t *testing.T) {
	runTestbed(t, func(t *testing.T, bed *testbed) {
		m := bed.cluster.Form(nodetest.Shape{Agents: 1})[0]
		shell{bed, m}.do("put config/site good")
		time.Sleep(time.Minute)
		file := writeFile(t, "contents")
		for command, note := range map[string]string{
			"keyspace freeze confgi":                             "may have created it",
			"keyspace set config --max-keys 9":                   "",
			"put config/a @" + file:                              "- < " + file,
			"put config/b @someone":                              "",
			"keyspace rollback config --to 10s --prefix config/": "repeats the keyspace's name",
			"undo config/other --since 10s":                      "has such a change\n",
		} {
			if r := bed.at(m, strings.Fields(command)...).run(); r.code != codeOK || !strings.Contains(r.stderr, note) || note == "" && r.stderr != "" {
				t.Errorf("%s: got %+v, want the note %q", command, r, note)
			}
		}
	})
}
