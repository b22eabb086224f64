// decube-compose prints a Compose project as the specification's own loader resolves it.
//
// It takes the options of `docker compose config` that `decube deploy` passes, and prints both of its formats: JSON, a line
// with ---, and YAML. Only YAML has the extensions below the top level.
package main

import (
	"context"
	"flag"
	"fmt"
	"os"
	"runtime/debug"
	"strings"

	"github.com/compose-spec/compose-go/v2/cli"
	"github.com/compose-spec/compose-go/v2/types"
)

type repeated []string

func (r *repeated) String() string         { return strings.Join(*r, ",") }
func (r *repeated) Set(value string) error { *r = append(*r, value); return nil }

func main() {
	var files, envFiles, profiles repeated
	flag.Var(&files, "file", "a Compose file; may be repeated")
	flag.Var(&envFiles, "env-file", "a file of variables, instead of .env; may be repeated")
	flag.Var(&profiles, "profile", "a profile to enable; may be repeated")
	name := flag.String("project-name", "", "the name of the project")
	isVersion := flag.Bool("version", false, "print the version of the loader")
	flag.Parse()
	if *isVersion {
		printVersion()
		return
	}

	project, err := load(*name, files, envFiles, profiles)
	if err == nil {
		// As Compose does, so that the output is a Compose file with the same meaning.
		_, err = fmt.Println(strings.ReplaceAll(string(project), "$", "$$"))
	}
	if err != nil {
		fmt.Fprintln(os.Stderr, err)
		os.Exit(1)
	}
}

func load(name string, files, envFiles, profiles []string) ([]byte, error) {
	options, err := cli.NewProjectOptions(files,
		cli.WithOsEnv,
		// The .env of the current directory can name the files, whose directory can have another.
		cli.WithEnvFiles(envFiles...), cli.WithDotEnv,
		cli.WithConfigFileEnv, cli.WithDefaultConfigPath,
		cli.WithEnvFiles(envFiles...), cli.WithDotEnv,
		cli.WithDefaultProfiles(profiles...),
		cli.WithName(name),
		cli.WithDiscardEnvFile,
		cli.WithConsistency(false),
	)
	if err != nil {
		return nil, err
	}
	project, err := options.LoadProject(context.Background())
	if err != nil {
		return nil, err
	}
	if err := checkConsistency(options, project); err != nil {
		return nil, err
	}
	project = project.WithoutUnnecessaryResources()
	asJSON, err := project.MarshalJSON(types.WithSecretContent)
	if err != nil {
		return nil, err
	}
	asYAML, err := project.MarshalYAML()
	return fmt.Appendf(nil, "%s\n---\n%s", asJSON, asYAML), err
}

func printVersion() {
	if info, ok := debug.ReadBuildInfo(); ok {
		for _, module := range info.Deps {
			if strings.Contains(module.Path, "compose-go") {
				fmt.Println(module.Path, module.Version)
			}
		}
	}
}
