package commands

import (
	"context"
	"fmt"
	"time"

	"github.com/spf13/cobra"

	"github.com/meshkv/meshkv/client"
	"github.com/meshkv/meshkv/internal/cli/kubernetes"
	"github.com/meshkv/meshkv/internal/cli/remote"
)

// kubernetesSetupCommand is the command of the Helm chart's setup Job.
func (a *app) kubernetesSetupCommand() *cobra.Command {
	var secrets bool
	cmd := &cobra.Command{
		Use:     "kubernetes-setup RELEASE",
		Short:   "Create what an installation of the Helm chart lacks",
		Example: "  meshkv kubernetes-setup meshkv --secrets",
		Hidden:  true,
		Args:    exactArgs("RELEASE"),
		RunE: func(cmd *cobra.Command, args []string) error {
			api, err := kubernetes.InCluster()
			if err != nil {
				return err
			}
			ctx, cancel := context.WithTimeout(cmd.Context(), time.Minute)
			defer cancel()
			setup := kubernetes.Setup{API: api, Release: args[0], Out: a.stdout}
			if err := setup.ChooseDataDir(ctx); err != nil || !secrets {
				return err
			}
			return setup.CreateSecrets(ctx, time.Now())
		},
	}
	cmd.Flags().BoolVar(&secrets, "secrets", false, "also create the Secrets with the CA and the join token, unless they exist")
	return cmd
}

// kubernetesPreStopCommand is the preStop hook of the Helm chart's servers.
func (a *app) kubernetesPreStopCommand() *cobra.Command {
	return a.clientFlagsWithTimeout(&cobra.Command{
		Use:     "kubernetes-pre-stop SERVICE",
		Short:   "Wait while a quorum depends on the server in this pod",
		Example: "  meshkv kubernetes-pre-stop meshkv-ready",
		Hidden:  true,
		Args:    exactArgs("SERVICE"),
		RunE: func(cmd *cobra.Command, args []string) error {
			ctx, cancel := a.deadline(cmd.Context())
			defer cancel()
			reason, err := kubernetes.PreStop{
				Status: func(ctx context.Context) (st client.Status, err error) {
					a.preferSocket() // the server may have opened its socket since the last call
					err = a.withNode(ctx, func(ctx context.Context, c remote.Node) error { st, err = c.Status(ctx); return err })
					return st, err
				},
				NoneReady: func(ctx context.Context) bool { return kubernetes.HasNoEndpoints(ctx, args[0]) },
			}.Wait(ctx)
			if err == nil {
				_, err = fmt.Fprintln(a.stdout, reason)
			}
			return err
		},
	}, 2*time.Minute, "give up after this long")
}
