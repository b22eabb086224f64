// Saves a response as a file. A link would not send the token.
import { request } from "./api.js";

/** Throws `Failure`. @param {string} path @param {string} name that of the file */
export async function download(path, name) {
  const response = await request(path, { accept: "*/*" });
  const link = document.createElement("a");
  // Without a type of its own, the content can never be shown as a page of this server.
  const content = new Blob([await response.blob()], { type: "application/octet-stream" });
  link.href = URL.createObjectURL(content);
  link.download = name;
  link.click();
  URL.revokeObjectURL(link.href);
}
