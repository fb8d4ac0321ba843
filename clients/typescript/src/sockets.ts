/** Hooks into grpc-js for two things that it has no option for: the order of IP addresses, and detached sockets. */

import type { Socket } from "node:net";
import { type ChannelCredentials, type ChannelOptions, Client, experimental } from "@grpc/grpc-js";

const SCHEME = "raftsched-dns";
const RANK_OPTION = "raftsched.rank";
const MAX_REMEMBERED = 64;

/** The DNS resolver of grpc-js, with its results sorted by the function in the channel's RANK_OPTION. */
class RankingResolver implements experimental.Resolver {
  readonly #dns: experimental.Resolver;

  constructor(target: experimental.GrpcUri, listener: experimental.ResolverListener, options: ChannelOptions) {
    const rank = ({ addresses: [first] }: experimental.Endpoint): number =>
      first && "host" in first ? options[RANK_OPTION](first.host) : 0;
    const sorting: experimental.ResolverListener = (found, ...rest) =>
      listener(found.ok ? { ok: true, value: found.value.toSorted((a, b) => rank(a) - rank(b)) } : found, ...rest);
    this.#dns = experimental.createResolver({ ...target, scheme: "dns" }, sorting, options);
  }

  updateResolution(): void {
    this.#dns.updateResolution();
  }

  destroy(): void {
    this.#dns.destroy();
  }

  static getDefaultAuthority(target: experimental.GrpcUri): string {
    return target.path;
  }
}

experimental.registerResolver(SCHEME, RankingResolver);

/**
 * Opens the successive channels to one "host:port". Each prefers the IP address that was used least recently, so that
 * the replacement of a channel leads to another node if the name stands for several.
 *
 * No socket of these channels keeps the process alive, because an idle SendJobs stream would do so too. Whoever waits
 * for a response needs a timer, such as that of the call's deadline.
 */
export class Rotation {
  /** The IP addresses of earlier connections, the least preferred last. */
  #used: (string | undefined)[] = [];

  open(address: string, credentials: ChannelCredentials, options: ChannelOptions): Client {
    // A channel tries further addresses while a handshake is slow. Its first one is the most likely to be in use.
    const own = new Set<string | undefined>();
    const hooked = detaching(credentials, ({ remoteAddress }) => {
      own.add(remoteAddress);
      this.#used = [...this.#used.filter((ip) => !own.has(ip)), ...[...own].reverse()].slice(-MAX_REMEMBERED);
    });
    const rank = (ip: string) => this.#used.indexOf(ip);
    return new Client(`${SCHEME}:${address}`, hooked, { ...options, [RANK_OPTION]: rank });
  }
}

/** Returns credentials that detach each socket from the event loop. Only credentials get to see a channel's sockets. */
function detaching(credentials: ChannelCredentials, onConnect: (socket: Socket) => void): ChannelCredentials {
  const hooked: ChannelCredentials = Object.create(credentials);
  hooked._createSecureConnector = (...parameters) => {
    const connector = credentials._createSecureConnector(...parameters);
    const connect = connector.connect.bind(connector);
    connector.connect = async (socket) => {
      onConnect(socket.unref());
      const secured = await connect(socket);
      // grpc-js calls `ref` whenever a call begins on an idle connection.
      secured.socket.ref = () => secured.socket;
      return secured;
    };
    return connector;
  };
  return hooked;
}
