package main

import (
	"fmt"
	"net/netip"
	"os"
	"strings"

	"github.com/nacos-group/nacos-sdk-go/v2/clients"
	"github.com/nacos-group/nacos-sdk-go/v2/clients/config_client"
	"github.com/nacos-group/nacos-sdk-go/v2/common/constant"
	"github.com/nacos-group/nacos-sdk-go/v2/vo"
)

// The commands for the config client. Its snapshots are off, so every value comes from a server.
type configCommands struct {
	client config_client.IConfigClient
}

func (c *configCommands) perform(command *command) error {
	entry := vo.ConfigParam{DataId: command.DataID, Group: constant.DEFAULT_GROUP}
	switch command.Do {
	case "connect_config":
		return c.connect(command)
	case "get_config":
		content, err := c.client.GetConfig(entry)
		if err == nil {
			say(event{Event: "entry", Name: command.DataID, Value: content})
		}
		return err
	case "publish_config":
		entry.Content, entry.CasMd5 = command.Value, command.CasMd5
		return taken(c.client.PublishConfig(entry))
	case "remove_config":
		return taken(c.client.DeleteConfig(entry))
	case "listen_config":
		entry.OnChange = func(_, _, dataID, content string) {
			say(event{Event: "config", Name: dataID, Value: content})
		}
		return c.client.ListenConfig(entry)
	}
	return fmt.Errorf("unknown command %s", command.Do)
}

func (c *configCommands) connect(command *command) (err error) {
	servers, err := serverConfigs(command)
	if err != nil {
		return err
	}
	client := constant.NewClientConfig(
		constant.WithNamespaceId(command.Instance),
		constant.WithDisableUseSnapShot(true),
		constant.WithLogDir(os.Getenv("DRIVER_HOME")),
		constant.WithCacheDir(os.Getenv("DRIVER_HOME")),
		constant.WithUsername(command.User),
		constant.WithPassword(command.Password),
	)
	c.client, err = clients.NewConfigClient(vo.NacosClientParam{ClientConfig: client, ServerConfigs: servers})
	return err
}

func serverConfigs(command *command) ([]constant.ServerConfig, error) {
	if command.Servers == "" {
		return []constant.ServerConfig{*constant.NewServerConfig(command.Host, command.Port)}, nil
	}
	var servers []constant.ServerConfig
	for _, server := range strings.Split(command.Servers, ",") {
		address, err := netip.ParseAddrPort(server)
		if err != nil {
			return nil, err
		}
		servers = append(servers, *constant.NewServerConfig(address.Addr().String(), uint64(address.Port())))
	}
	return servers, nil
}
