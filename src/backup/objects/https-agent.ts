/** Connects to an HTTPS endpoint as the AWS tools do: it trusts `AWS_CA_BUNDLE`, and uses `HTTPS_PROXY` except for `NO_PROXY`. */
import { readFileSync } from 'node:fs'
import type http from 'node:http'
import https from 'node:https'
import type { Socket } from 'node:net'
import tls from 'node:tls'
import { Agent, type AgentConnectOpts } from 'agent-base'
import { HttpsProxyAgent } from 'https-proxy-agent'
import { exemptionsIn, isExempt } from '../../base/net/no-proxy.ts'

/** The SDK retries an error that has `$retryable`. */
const failure = (code: string, message: string) =>
  Object.assign(new Error(message), { code }, code === 'ERR_PROXY' && { $retryable: {} })

/** Throws an error with the code ERR_SETTING. No message quotes the proxy's URL, which may have a password. */
export function httpsAgentOf(options: https.AgentOptions, env: NodeJS.ProcessEnv): http.Agent {
  const trusting = { ...options, ...(env.AWS_CA_BUNDLE && { ca: readBundle(env.AWS_CA_BUNDLE) }) }
  const proxy = env.https_proxy || env.HTTPS_PROXY
  return proxy ? new TunnelAgent(trusting, proxy, exemptionsIn(env)) : new https.Agent(trusting)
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

/** Opens each connection with CONNECT, so the proxy sees only TLS. */
class TunnelAgent extends Agent {
  private readonly proxy: string
  private readonly exemptions: string

  constructor(options: https.AgentOptions, proxy: string, exemptions: string) {
    super(options)
    this.proxy = proxy.includes('://') ? proxy : `http://${proxy}`
    this.exemptions = exemptions
  }

  /** The library would otherwise guess this from the call stack. */
  override isSecureEndpoint(): boolean {
    return true
  }

  override async connect(request: http.ClientRequest, options: AgentConnectOpts): Promise<Socket> {
    if (isExempt(this.exemptions, options.host ?? '', Number(options.port))) return tls.connect(options)
    if (!/^https?:/i.test(this.proxy) || !URL.canParse(this.proxy))
      throw failure('ERR_SETTING', 'HTTPS_PROXY: expected a URL such as http://HOST:PORT')
    const tunnel = new HttpsProxyAgent(this.proxy, this.options)
    const name = `the proxy ${tunnel.proxy.host} (HTTPS_PROXY)`
    // The library would present the proxy's error as a response of the store.
    let status = 0
    tunnel.once('proxyConnect', ({ statusCode }) => (status = statusCode))
    const socket = await tunnel.connect(request, options).catch(({ code = 'ERR_PROXY', message }) => {
      throw failure(code, `${name} failed: ${message}`)
    })
    if (status === 200) return socket
    const code = status >= 500 ? 'ERR_PROXY' : 'ERR_PROXY_DENIED'
    throw failure(code, `${name} returned ${status} for ${options.host}:${options.port}`)
  }
}
