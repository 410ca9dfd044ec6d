package agent

import (
	"fmt"
	"slices"
	"strings"
	"testing"

	"github.com/spf13/pflag"
)

// This test runs in real time, because the resolver's global state must not belong to a synctest bubble.
func TestCloudAutoJoin(t *testing.T) {
	for join, want := range map[string][]string{
		`provider=aws tag_key=role secret_access_key=hunter2`:        {redactedQuery},
		`api_token = hunter2 provider = digitalocean`:                {redactedQuery},
		`provider=vsphere user=admin@vsphere.local password=hunter2`: {redactedQuery},
		`provider=azure tag_value=a,b secret_access_key="x,hunter2"`: {redactedQuery},
		`127.0.0.2,provider=aws secret_access_key=hunter2,127.0.0.3`: {"127.0.0.2", redactedQuery, "127.0.0.3"},
		`"provider=aws secret_access_key=x,hunter2","127.0.0.2"`:     {redactedQuery, "127.0.0.2"},
		`provider=os password="a\",hunter2,b",127.0.0.2`:             {redactedQuery, "127.0.0.2"},
		`mkvj_abc@provider=aws secret_access_key=hunter2`:            {"mkvj_abc@" + redactedQuery},
	} {
		var s Settings
		flags := pflag.NewFlagSet("", pflag.ContinueOnError)
		s.AddFlags(flags)
		if err := flags.Parse([]string{"--name=host-1", "--durability=memory", "--bind=127.0.0.1:0", "--http=off", "--join", join}); err != nil {
			t.Fatal(err)
		}
		if !slices.Equal(s.Join, want) {
			t.Errorf("%s: got the seeds %q, want %q", join, s.Join, want)
		}
		warnings, errs := Check(t.Context(), Options{Settings: s}, "")
		if len(warnings) != 1 || !strings.Contains(warnings[0], "cloud auto-join") {
			t.Errorf("%s: got %q, want one warning that names cloud auto-join", join, warnings)
		}
		config, err := LoadConfig("", flags)
		if err != nil {
			t.Fatal(err)
		}
		if shown := fmt.Sprint(warnings, errs, string(config.Settings())); strings.Contains(shown, "hunter2") {
			t.Errorf("the secret is exposed: %s", shown)
		}
	}
}
