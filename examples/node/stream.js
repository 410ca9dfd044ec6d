import { createInterface } from 'node:readline';
import { Readable } from 'node:stream';
import { setTimeout } from 'node:timers/promises';

const api = process.env.MESHKV_ADDR ?? 'http://127.0.0.1:7951';
const accessToken = process.env.MESHKV_ACCESS_TOKEN;
const headers = accessToken ? { Authorization: `Bearer ${accessToken}` } : undefined;

/** @typedef {{type?: string, entry?: {key?: string, value?: string}}} Event */

/**
 * Yields the events of a request that stays open. If the connection ends, it yields a resync and repeats the request.
 * @param {string} path
 * @param {RequestInit} [request]
 * @returns {AsyncGenerator<Event>}
 */
export async function* stream(path, request) {
  for (;;) {
    let response;
    try {
      response = await fetch(`${api}/v1/${path}`, { ...request, headers });
      if (response.ok && response.body) {
        for await (const line of createInterface(Readable.from(response.body))) yield JSON.parse(line);
      }
    } catch (error) {
      console.error(`reconnecting after ${error}`);
    }
    if (response && !response.ok && response.status < 429) throw new Error(await response.text()); // repeating would not help
    yield { type: 'resync' };
    await setTimeout(1000);
  }
}
