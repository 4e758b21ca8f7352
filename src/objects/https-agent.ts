/** Connects to an HTTPS endpoint as the AWS tools do: it trusts `AWS_CA_BUNDLE`, and uses `HTTPS_PROXY` except for `NO_PROXY`. */
import { readFileSync } from 'node:fs'
import http from 'node:http'
import https from 'node:https'
import { BlockList, isIP, isIPv6, type Socket } from 'node:net'
import { unescape as percentDecoded } from 'node:querystring'
import type { Duplex } from 'node:stream'
import tls from 'node:tls'

const failure = (code: string, message: string) => Object.assign(new Error(message), { code })
const withoutBrackets = (host: string) => host.replace(/^\[|\]$/g, '')

/** Throws an error with the code ERR_SETTING. No message quotes the proxy's URL, which may have a password. */
export function httpsAgentOf(options: https.AgentOptions, env: NodeJS.ProcessEnv): https.Agent {
  const trusting = { ...options, ...(env.AWS_CA_BUNDLE && { ca: readBundle(env.AWS_CA_BUNDLE) }) }
  const proxy = env.https_proxy || env.HTTPS_PROXY
  return proxy
    ? new TunnelAgent(trusting, proxy, env.no_proxy || env.NO_PROXY || '')
    : new https.Agent(trusting)
}

function readBundle(path: string): string {
  try {
    const text = readFileSync(path, 'utf8')
    if (text.includes('-----BEGIN ')) return text
    throw new Error(`${path} has no certificate in PEM format`)
  } catch (error) {
    throw failure('ERR_SETTING', `AWS_CA_BUNDLE: ${(error as Error).message}`)
  }
}

/** An item of the list is `*`, a domain with its subdomains, an address or a CIDR range. A domain or address may have a port. */
export function isExempt(list: string, host: string, port: number): boolean {
  const familyOf = (address: string) => (isIPv6(address) ? 'ipv6' : 'ipv4')
  return list
    .toLowerCase()
    .split(/[\s,]+/)
    .some(item => {
      const [, network = '', bits] = /^(.*)\/(\d+)$/.exec(item) ?? []
      if (isIP(network) && Number(bits) <= (isIPv6(network) ? 128 : 32)) {
        const range = new BlockList()
        range.addSubnet(network, Number(bits), familyOf(network))
        return range.check(host, familyOf(host))
      }
      const bare = isIPv6(item) ? item : item.replace(new RegExp(`:${port}$`), '')
      const name = withoutBrackets(bare).replace(/^\*?\./, '')
      return item === '*' || (name !== '' && (host === name || (!isIP(host) && host.endsWith(`.${name}`))))
    })
}

/** Opens each connection with CONNECT, so the proxy sees only TLS. */
class TunnelAgent extends https.Agent {
  private readonly proxy: string
  private readonly exemptions: string

  constructor(options: https.AgentOptions, proxy: string, exemptions: string) {
    super(options)
    this.proxy = proxy.includes('://') ? proxy : `http://${proxy}`
    this.exemptions = exemptions
  }

  override createConnection(
    options: https.RequestOptions,
    done: (error: Error | null, socket: Duplex) => void = () => {},
  ): Duplex | null | undefined {
    const [host, port] = [withoutBrackets(options.host ?? ''), Number(options.port)]
    if (isExempt(this.exemptions, host, port)) return super.createConnection(options, done)
    this.tunnel(`${isIPv6(host) ? `[${host}]` : host}:${port}`).then(
      socket => done(null, tls.connect({ ...(options as tls.ConnectionOptions), socket })),
      (error: Error) => done(error, undefined as never),
    )
    return undefined
  }

  private async tunnel(target: string): Promise<Socket> {
    if (!/^https?:/i.test(this.proxy) || !URL.canParse(this.proxy))
      throw failure('ERR_SETTING', 'HTTPS_PROXY: expected a URL such as http://HOST:PORT')
    const { protocol, host, hostname, port, username, password } = new URL(this.proxy)
    const user = Buffer.from(percentDecoded(`${username}:${password}`)).toString('base64')
    const request = (protocol === 'https:' ? https : http).request({
      host: withoutBrackets(hostname),
      // The certificate is that of the proxy, whatever the Host header says.
      servername: isIP(withoutBrackets(hostname)) ? '' : hostname,
      port,
      method: 'CONNECT',
      path: target,
      headers: { host: target, ...(username !== '' && { 'proxy-authorization': `Basic ${user}` }) },
      agent: false,
      ca: this.options.ca,
      timeout: this.options.timeout,
    })
    return await new Promise((resolve, reject) => {
      const fail = (code: string, why: string) =>
        reject(failure(code, `the proxy ${host} (HTTPS_PROXY) ${why}`))
      request.on('timeout', () => request.destroy(failure('ETIMEDOUT', 'it does not respond')))
      request.on('error', ({ code = '', message }: NodeJS.ErrnoException) => fail(code, `failed: ${message}`))
      request.on('connect', ({ statusCode = 0 }, socket) => {
        if (statusCode === 200) return resolve(socket.setTimeout(0))
        socket.destroy()
        fail(statusCode >= 500 ? 'ERR_PROXY' : 'ERR_PROXY_DENIED', `returned ${statusCode} for ${target}`)
      })
      request.end()
    })
  }
}
