// Answers with the path that Node's URL, its legacy parser or Express has seen: server.js KIND PORT
const http = require("http");
const url = require("url");
const express = require("express");

const [kind, port] = process.argv.slice(2);
const read = (pathOf) => (request, response) => {
  try {
    response.end(pathOf(request.url));
  } catch {
    response.writeHead(400).end();
  }
};
const handlers = {
  url: read((target) => new URL(target, "http://localhost").pathname),
  decoded: read((target) => new URL(decodeURIComponent(target), "http://localhost").pathname),
  legacy: read((target) => url.parse(target).pathname),
  express: express().use((request, response) => response.end(request.path)),
};
http.createServer(handlers[kind]).listen(port, "127.0.0.1");
