/** Runs the proxy configurations in deploy/ with nothing changed but their addresses. */
import assert from 'node:assert/strict'
import { mkdirSync, readFileSync, writeFileSync } from 'node:fs'
import { join } from 'node:path'
import { OwnProcess } from '../../src/tools/bench/own-process.ts'
import { freePort } from '../support/cluster-node.ts'

export const proxyNames = ['nginx', 'haproxy'] as const
export type ProxyName = (typeof proxyNames)[number]

export interface RunningProxy {
  readonly name: ProxyName
  readonly address: string
  readonly process: OwnProcess
}

const files = { nginx: 'nginx/roundhouse.conf', haproxy: 'haproxy/haproxy.cfg' }

/** Stands for a distribution's nginx.conf. Its timeouts are short, so that a test notices if the shipped file leaves one in effect. */
const nginxMain = `
  daemon off; master_process off; pid nginx.pid; error_log stderr;
  events {}
  http {
    access_log off;
    client_body_temp_path body; proxy_temp_path proxy; fastcgi_temp_path fastcgi;
    uwsgi_temp_path uwsgi; scgi_temp_path scgi;
    client_body_timeout 50ms; send_timeout 50ms; grpc_read_timeout 50ms; grpc_send_timeout 50ms;
    include shipped;
  }`

export async function startProxy(
  name: ProxyName,
  parent: string,
  nodes: readonly string[],
): Promise<RunningProxy> {
  const address = `127.0.0.1:${await freePort()}`
  let text = readFileSync(new URL(`../../deploy/${files[name]}`, import.meta.url), 'utf8')
  const replace = (shipped: string, own: string) => {
    assert.ok(text.includes(shipped), `${files[name]} has no ${shipped}`)
    text = text.replace(shipped, own)
  }
  replace('127.0.0.1:50051', address)
  for (const [i, node] of nodes.entries()) replace(`node${i + 1}:8090`, node)
  const directory = join(parent, name)
  mkdirSync(directory)
  return { name, address, process: (name === 'nginx' ? startNginx : startHaproxy)(directory, text) }
}

/** `text` goes into the http block. */
export function startNginx(directory: string, text: string): OwnProcess {
  writeFileSync(join(directory, 'shipped'), text)
  writeFileSync(join(directory, 'nginx.conf'), nginxMain)
  return start('nginx', ['-p', directory, '-c', 'nginx.conf', '-e', 'stderr'])
}

function startHaproxy(directory: string, text: string): OwnProcess {
  writeFileSync(join(directory, 'shipped'), text)
  return start('haproxy', ['-db', '-n', '400', '-f', join(directory, 'shipped')])
}

function start(name: ProxyName, options: readonly string[]): OwnProcess {
  const env = { PATH: process.env.PATH ?? '' }
  return new OwnProcess({
    name,
    command: [name, ...options],
    env,
    isSupervised: false,
    sharesProcessGroup: true,
  })
}
