//! The fields of Pachyderm's messages that write a file to a new file set, and read it again. They are the
//! same from 2.0 to 2.12.

use prost::Message;

const PATH: &str = "/muster-probe";

/// pachd treats the ID of a file set as a commit in this repo.
const FILE_SETS_REPO: &str = "__filesets__";

#[derive(Clone, Message)]
pub(super) struct ModifyFileRequest {
    #[prost(message, optional, tag = "2")]
    add_file: Option<AddFile>,
}

#[derive(Clone, Message)]
struct AddFile {
    #[prost(string, tag = "1")]
    path: String,
    #[prost(message, optional, tag = "3")]
    raw: Option<Vec<u8>>,
}

#[derive(Clone, Message)]
pub(super) struct GetFileRequest {
    #[prost(message, optional, tag = "1")]
    file: Option<File>,
}

#[derive(Clone, Message)]
struct File {
    #[prost(message, optional, tag = "1")]
    commit: Option<Commit>,
    #[prost(string, tag = "2")]
    path: String,
}

#[derive(Clone, Message)]
struct Commit {
    #[prost(message, optional, tag = "1")]
    branch: Option<Branch>,
    #[prost(string, tag = "2")]
    id: String,
}

#[derive(Clone, Message)]
struct Branch {
    #[prost(message, optional, tag = "1")]
    repo: Option<Repo>,
}

#[derive(Clone, Message)]
struct Repo {
    #[prost(string, tag = "1")]
    name: String,
    #[prost(string, tag = "2")]
    kind: String,
}

pub(super) fn add_file(content: Vec<u8>) -> ModifyFileRequest {
    ModifyFileRequest { add_file: Some(AddFile { path: PATH.to_owned(), raw: Some(content) }) }
}

pub(super) fn get_file(file_set: &str) -> GetFileRequest {
    let repo = Repo { name: FILE_SETS_REPO.to_owned(), kind: "user".to_owned() };
    let commit = Commit { branch: Some(Branch { repo: Some(repo) }), id: file_set.to_owned() };
    GetFileRequest { file: Some(File { commit: Some(commit), path: PATH.to_owned() }) }
}
