package nodetool

import (
	"cmp"
	"errors"
	"fmt"
	"io"
	"os"
	"strconv"
	"strings"
	"time"

	"github.com/spf13/cobra"

	"helenus/ctl/cli"
	"helenus/internal/adminapi/operation"
	"helenus/internal/adminapi/report"
	"helenus/internal/pki"
	"helenus/internal/textfile"
)

func joinTokenCmd(c *cli.Context) *cobra.Command {
	var ttl time.Duration
	var uses int
	var quiet bool
	create := call(
		c,
		operation.Verified(operation.CreateJoinToken),
		func(args []string) (report.JoinTokenRequest, error) {
			return report.JoinTokenRequest{TTLSeconds: int64(ttl / time.Second), Uses: uses}, cli.CheckMaxArgs(args, 0)
		},
		func(w io.Writer, t report.JoinToken) {
			if quiet {
				fmt.Fprintln(w, t.Token)
				return
			}
			hosts := "the new host"
			if t.Uses > 1 {
				hosts = fmt.Sprintf("up to %d new hosts", t.Uses)
			}
			fmt.Fprintf(w, "Run this on %s before %s:\n\n  sudo helenus-agent join %s %s\n\n"+
				"If the hosts are in several zones, add --rack ZONE. A node's rack cannot be changed later.\n"+
				"Keep the token secret: it gives full access to the cluster. To revoke it: ctl join-token revoke %s\n",
				hosts, t.Expires.Format(time.RFC3339), t.Address, t.Token, t.ID)
		},
	)

	create.Flags().DurationVar(&ttl, "ttl", time.Hour, "How long the token is valid, at most 168h")
	create.Flags().IntVar(&uses, "uses", 1, "Number of nodes that can join with the token")
	create.Flags().BoolVarP(&quiet, "quiet", "q", false, "Print only the token")

	return cli.Parent(
		cli.Define("create", "Create a join token, and print the command that uses it",
			"ctl join-token create\nctl join-token create --uses 2 --ttl 10m", create),
		cli.Define("list", "List the join tokens that can still be used", "ctl join-token list",
			call(c, operation.JoinTokens, noArgs, printJoinTokens)),
		cli.Define("revoke <id>", "Revoke a join token", "ctl join-token revoke 5f3a9c01d2e4",
			call(c, operation.RevokeJoinToken, parseID("ctl join-token list"), printNothing)))
}

func printJoinTokens(w io.Writer, all report.JoinTokens) {
	var rows [][]string
	for _, t := range all.Tokens {
		rows = append(rows, []string{t.ID, t.Expires.Format(time.RFC3339), strconv.Itoa(t.Uses), t.Creator})
	}
	cli.WriteTable(w, []string{"ID", "Expires", "Uses left", "Created by"}, rows)
}

// parseID returns a parser for one ID. list is the command that shows the IDs.
func parseID(list string) parser[report.RevokeRequest] {
	return func(args []string) (report.RevokeRequest, error) {
		// A whole join token is refused here, because the request is written to the audit log.
		if len(args) != 1 || strings.HasPrefix(args[0], "helenus") {
			return report.RevokeRequest{}, cli.Usagef("expected one ID, as %s shows it", list)
		}
		return report.RevokeRequest{ID: args[0]}, nil
	}
}

func certCmd(c *cli.Context) *cobra.Command {
	return cli.Parent(
		cli.Define("ca", "Print the CA certificates that clients should trust, as PEM", "ctl cert ca",
			call(c, operation.Verified(operation.Certificates), noArgs,
				func(w io.Writer, all report.Certificates) { fmt.Fprint(w, all.Trusted) })),
		cli.Define("list", "List the CA, the nodes' keys and the client certificates", "ctl cert list",
			call(c, operation.Verified(operation.Certificates), noArgs, printCertificates)),
		cli.Define("issue <role> <file>", "Issue a client certificate that logs in as a role",
			"ctl cert issue orders orders.pem --lifetime 2160h", issueCmd(c)),
		cli.Define("revoke <id>", "Revoke a client certificate, or the key of a node that has joined but never started",
			"ctl cert revoke 2e8e40fd-1606-4eb2-97a7-d703c020e9af",
			call(c, operation.RevokeCertificate, parseID("ctl cert list"), printRevoked)),
		cli.Define("rotate-ca", "Replace the cluster's CA without downtime",
			"ctl cert rotate-ca\nctl cert rotate-ca --finish", rotateCACmd(c)),
		cli.Define("rotate-gossip-key", "Replace the key that encrypts gossip", "ctl cert rotate-gossip-key",
			call(c, operation.RotateGossipKey, noArgs, printNothing)))
}

func printRevoked(w io.Writer, r report.Revoked) {
	if r.Warning != "" {
		fmt.Fprintln(w, "Warning:", r.Warning)
	}
}

func printCertificates(w io.Writer, all report.Certificates) {
	var rows [][]string
	for _, c := range all.Certificates {
		expires := "-"
		if !c.Expires.IsZero() {
			expires = c.Expires.Format(time.RFC3339)
		}
		rows = append(rows, []string{c.Kind, cmp.Or(c.Name, "-"), expires, cmp.Or(string(c.Creator), "-"), c.ID})
	}
	cli.WriteTable(w, []string{"Kind", "Name", "Expires", "Created by", "ID"}, rows)
	if all.Rotating {
		fmt.Fprintln(w, "\nA CA rotation is in progress. "+finishRotation)
	}
	if all.Exposed {
		fmt.Fprintln(w, "\nA node was removed without erasing its copy of the CA key. If someone else may "+
			"get its disk, run: ctl cert rotate-ca")
	}
}

const finishRotation = "Give all clients the output of `ctl cert ca`, then run: ctl cert rotate-ca --finish"

func issueCmd(c *cli.Context) *cobra.Command {
	var lifetime time.Duration
	cmd := &cobra.Command{
		Long: "The private key is generated on this machine and is not sent to the cluster. The file gets the " +
			"key and the certificate as PEM, and must not exist yet.",
		RunE: func(cmd *cobra.Command, args []string) (err error) {
			if len(args) != 2 {
				return cli.Usagef("expected a role and a file name")
			}

			key, err := pki.NewKey()
			if err != nil {
				return err
			}
			public, err1 := pki.EncodePublicKey(key.Public())
			private, err2 := pki.Keystore(key)
			if err := cmp.Or(err1, err2); err != nil {
				return err
			}

			// The file is created first, so that no certificate is issued that cannot be saved.
			file, err := os.OpenFile(args[1], os.O_WRONLY|os.O_CREATE|os.O_EXCL, 0o600)
			if err != nil {
				return cli.Usagef("%v", err)
			}

			issued, err := operation.Verified(operation.IssueCertificate).Ask(cmd.Context(), c.Node(),
				report.IssueRequest{Role: args[0],
					PublicKey: string(public), LifetimeSeconds: int64(lifetime / time.Second)})
			if err == nil {
				_, err = file.Write(append(private, issued.Chain...))
			}
			if err = cmp.Or(err, file.Close()); err != nil {
				return errors.Join(err, os.Remove(args[1]))
			}

			return c.Print(issued, func(w io.Writer) {
				fmt.Fprintf(w, "Wrote %s for identity %s. It expires at %s.\n", args[1], issued.Identity,
					issued.Expires.Format(time.RFC3339))
			})
		}}

	cmd.Flags().DurationVar(&lifetime, "lifetime", 365*24*time.Hour, "How long the certificate is valid")
	return cmd
}

func rotateCACmd(c *cli.Context) *cobra.Command {
	var file string
	var finish bool
	cmd := call(c, operation.Verified(operation.RotateCA), func(args []string) (r report.RotateCARequest, err error) {
		r.Finish = finish
		if file == "" {
			return r, cli.CheckMaxArgs(args, 0)
		}
		if finish {
			return r, cli.Usagef("--ca cannot be combined with --finish")
		}
		text, err := textfile.Read(file)
		if err != nil {
			return r, cli.Usagef("--ca: %v", err)
		}
		r.Authority = string(text)
		return r, cli.CheckMaxArgs(args, 0)
	}, func(w io.Writer, _ report.Empty) {
		if !finish {
			fmt.Fprintln(w, "The nodes now use the new CA, and clients that trust only the previous one still work. "+
				finishRotation)
		}
	})
	cmd.Flags().StringVar(&file, "ca", "",
		"Use the CA key and certificate chain in this PEM `file` instead of a generated CA")
	cmd.Flags().BoolVar(&finish, "finish", false,
		"Drop the previous CA; clients that trust only that one can no longer connect")
	return cmd
}
