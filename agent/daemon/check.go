package daemon

import (
	"cmp"
	"errors"
	"fmt"
	"io"
	"text/tabwriter"
	"time"

	"helenus"
	"helenus/agent"
	"helenus/agent/admin/httpapi"
	"helenus/agent/config"
	"helenus/agent/config/liveconfig"
	"helenus/agent/platform"
	"helenus/internal/vfs"
)

// validate implements --check and --check-host.
func validate(out io.Writer, x *nodeFlags, now func() time.Time) error {
	file := x.file
	loaded, log, err := start(file, x.set)
	if err != nil {
		return err
	}
	if err := show(out, loaded, x.all); err != nil {
		return err
	}

	err = agent.Check(loaded.Config, platform.Env{FS: vfs.NewReal(), Now: now, Net: platform.RealNet(), Log: log,
		MemoryBytes: httpapi.MemoryBytes(), ReadFile: beside(file),
		CheckPrivate: func(name string) error { return checkPrivateFile(resolve(file, name)) }})
	if x.checkHost || isServiceConfig(file) {
		err = errors.Join(err, helenus.Misconfigured(cmp.Or(checkSandbox(file, directories(&loaded.Config)),
			checkHost(&loaded.Config), agent.CheckDirectories(&loaded.Config, vfs.NewReal(), log))))
	}
	return err
}

// show prints the effective value and the source of the settings that differ from their defaults, or of all settings.
func show(to io.Writer, loaded *config.Loaded, all bool) error {
	defaults, err := config.Load(config.Sources{})
	if err != nil {
		return err
	}
	host := machine(&loaded.Config)
	writtenDefault := valuesByName(defaults.Origins)
	effectiveDefault := valuesByName(liveconfig.Describe(defaults, host))
	written := valuesByName(loaded.Origins)

	w := tabwriter.NewWriter(to, 0, 0, 2, ' ', 0)
	omitted := 0
	for _, s := range liveconfig.Describe(loaded, host) {
		// A fixed value differs from an automatic default, even if this host would choose the same one.
		restatesDefault := s.Value == effectiveDefault[s.Name] && written[s.Name] == writtenDefault[s.Name]
		if isDefault := s.From == "default" || restatesDefault; isDefault && !all {
			omitted++
			continue
		}
		fmt.Fprintf(w, "%s\t%s\t%s\n", s.Name, cmp.Or(s.Value, "-"), s.From)
	}
	if omitted > 0 {
		fmt.Fprintf(w, "# The other %d settings have their default values; add --all to print them.\n", omitted)
	}
	return w.Flush()
}

func valuesByName(settings []config.Origin) map[string]string {
	values := map[string]string{}
	for _, s := range settings {
		values[s.Name] = s.Value
	}
	return values
}
