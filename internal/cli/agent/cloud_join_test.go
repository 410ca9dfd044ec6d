package agent

import (
	"cmp"
	"errors"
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
		`provider=vsphere user=admin@vsphere.local password=hunter2`: {invalidQuery},
		`provider=azure tag_value=a,b secret_access_key="x,hunter2"`: {invalidQuery},
		`provider=os auth_url=https://os:5000 password=hunter2`:      {invalidQuery},
		`provider=azure tag_value=a,secret_access_key=hunter2`:       {redactedQuery},
		"provider=aws\nsecret_access_key=hunter2":                    {redactedQuery},
		`127.0.0.2,provider=aws secret_access_key=hunter2,127.0.0.3`: {"127.0.0.2", redactedQuery, "127.0.0.3"},
		`"provider=aws secret_access_key=x,hunter2","127.0.0.2"`:     {redactedQuery, "127.0.0.2"},
		`provider=os password="a\",hunter2,b",127.0.0.2`:             {invalidQuery},
		`provider=os password=x,hunter2 y`:                           {redactedQuery},
		`hunter2:a:b,provider=os`:                                    {invalidQuery, redactedQuery},
		`provider=aws|secret_access_key=hunter2|127.0.0.2`:           {redactedQuery, redactedQuery, "127.0.0.2"},
		`mkvj_abc@provider=aws secret_access_key=hunter2`:            {"mkvj_abc@" + redactedQuery},
	} {
		var s Settings
		flags := pflag.NewFlagSet("", pflag.ContinueOnError)
		s.AddFlags(flags)
		args := []string{"--name=host-1", "--durability=memory", "--bind=127.0.0.1:0", "--http=off"}
		for value := range strings.SplitSeq(join, "|") {
			args = append(args, "--join", value)
		}
		if err := flags.Parse(args); err != nil {
			t.Fatal(err)
		}
		if !slices.Equal(s.Join, want) {
			t.Errorf("%s: got the seeds %q, want %q", join, s.Join, want)
		}
		warnings, errs := Check(t.Context(), Options{Settings: s}, "")
		if want[0] == invalidQuery {
			if len(warnings) != 0 || !errors.Is(cmp.Or(errs...), errCloudJoin) {
				t.Errorf("%s: got %q and %q, want the error for cloud auto-join", join, warnings, errs)
			}
		} else if !slices.Equal(warnings, []string{errCloudJoin.Error()}) || slices.Contains(errs, errCloudJoin) {
			t.Errorf("%s: got %q and %q, want one warning that names cloud auto-join", join, warnings, errs)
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
